/* The run that the page is about: hosts, lanes, faults, leaders, connectivity.

   It is empty until main.js has read it: first what the timeline is drawn from, then the rest, which an op's card, the
   search, the diagram and the history's lines need.

   A lane is a host's set of columns, sorted by time (report/columns.py wrote them as differences): `t` the time of a
   transition, `s` its state (see roleOf, phaseOf and isEstablished), `e` the epoch, `l` the leader's sid; with the rest
   also `i` the op, `d` the clock's error, `r` the round, `a` and `c` the accepted and the current epoch, `zh` and `zl`
   the last zxid, and `v`, `w`, `x` the indexes of the texts of its vote, reason and evidence.

   Times are microseconds of the run. */
import { lastAtMost, peaksOf, stacked, sum, unpack } from './columns.js';

const ROLES = ['down', 'starting', 'LOOKING', 'FOLLOWING', 'LEADING', 'OBSERVING', 'paused'];
export const PHASES = ['election', 'discovery', 'synchronization', 'broadcast'];
export const DOWN = 0;
export const STARTING = 1;
export const LOOKING = 2;
export const FOLLOWING = 3;
export const LEADING = 4;
export const OBSERVING = 5;
export const PAUSED = 6; // only a candidate for a lease
export const BROADCAST = 3;

export const run = {
  hosts: [],
  faults: [],
  phases: [],
  notes: [], // a test's: the time `t`, and `text`
  outages: [],
  primaries: [], // in imported logs, the leaders that have no lane
  unknown: [], // in imported logs, the spans that hold a gap somewhere
  words: null, // the system's own (checker/vocabulary.py)
  wording: null, // for the row of leaders, with or without a lease
  observed: [0, 0], // from the first start of a server to the end of the last quorum
  wholeExplanation: [], // its lines: the number `n`, the time `t`, the host `h` or null, and `text`
  explanationGroup: 0,
  explanation: [], // the same, but empty while another group is shown
  focus: null, // the span that the page opens on
  group: 0, // the index of the group that is shown
  allViolations: [], // worst first; `g` is the index of a violation's group, or null if it concerns all
  violations: [], // those of the group that is shown
  spans: [],
  spanRows: 0,
  end: 1000,
  lanes: [],
  leaderships: [],
  sharedEpochs: new Set(),
  connectivity: null,
  lease: null, // lease.js
  roster: null, // roster.js
  incident: null, // incident.js
  clients: null,
  transitions: 0,
  rest: null, // what cards and the history's lines need, once it is read
};

/* A role in the system's words; it follows "is". */
export const nameOfRole = (role) => run.words.roles[ROLES[role]] || ROLES[role];
/* Such as " · term 3" or " · token 17", for the `e` of a leadership; empty if it has none. */
export const epochOf = (e, separator = ' · ') =>
  run.wording.number(e) ? `${separator}${run.wording.epoch} ${run.wording.number(e)}` : '';
export const roleOf = (state) => state % 10;
export const phaseOf = (state) => Math.floor((state % 100) / 10);
export const isEstablished = (state) => state >= 100;

/* Which of the states that share a pixel is drawn: an established leader, then what RANK of its role says. */
const RANK = [3, 2, 2, 1, 4, 1, 3];
const laneOf = (columns, index) => {
  const faults = run.faults.filter(({ hosts }) => hosts.includes(index));
  const lane = { index, host: run.hosts[index], isMember: run.members.includes(index), faults, blocked: [] };
  for (const key in columns) lane[key] = sum(columns[key]);
  const n = (lane.n = lane.t.length);
  lane.ranks = new Uint8Array(n);
  for (let k = 0; k < n; k++) {
    const s = lane.s[k];
    lane.ranks[k] = 10 * (isEstablished(s) ? 5 : RANK[roleOf(s)]) + (s % 100) / 10;
  }
  lane.peaks = peaksOf(lane.ranks);
  // For each transition, the next one that looks different.
  const { s, e, l } = lane;
  lane.changes = new Int32Array(n);
  for (let k = n - 1; k >= 0; k--) {
    const isSame = k + 1 < n && s[k] === s[k + 1] && e[k] === e[k + 1] && l[k] === l[k + 1];
    lane.changes[k] = isSame ? lane.changes[k + 1] : k + 1;
  }
  return lane;
};

/* Before the first start and after the last stop, the time is the harness's and not the system's. */
const readPhases = () => {
  const [since, until] = run.observed;
  const ours = (name, t) => ({ name, t, details: "Onethrone's own work; not checked", isOurs: true });
  const phases = run.phases.filter(({ t }) => t < until).map((phase) => ({ ...phase, t: Math.max(phase.t, since) }));
  if (!phases.length || phases[0].t > since) phases.unshift({ name: 'start', t: since, details: '' });
  run.phases = [ours('setup', 0), ...phases, ours('shutdown', until)];
};

/* Who was the established leader of which epoch (`e`), on which host (`h`), from when (`a`) to when (`b`). */
const readLeaderships = ({ e, h, a, b }) => {
  const { epoch: name, leader } = run.words;
  run.wording = run.lease
    ? { epoch: 'token', row: 'leader', nobody: 'no leader', gap: 'No leader', number: (n) => run.lease.tokens[n] }
    : { epoch: name, row: leader, nobody: `no ${leader}`, gap: `No ${leader}`, number: (n) => (n < 0 ? '' : `${n}`) };
  const leaderships = (run.leaderships = e.map((epoch, i) => ({ e: epoch, h: h[i], a: a[i], b: b[i] })));
  const holders = new Map(); // of an epoch, the server; or a set of them, as soon as there is another
  let until = -1;
  leaderships.forEach((r, i) => {
    // Two lead at once, mostly because the old one has not noticed yet: until `joint`, and again from `rivaled` on.
    r.joint = Math.min(Math.max(until, r.a), r.b);
    r.rivaled = run.lease ? r.b : Math.min(leaderships[i + 1]?.a ?? r.b, r.b);
    until = Math.max(until, r.b);
    const held = holders.get(r.e);
    if (held === undefined) holders.set(r.e, r.h);
    else if (held !== r.h) holders.set(r.e, new Set(held instanceof Set ? held : [held]).add(r.h));
  });
  for (const r of leaderships) r.shared = r.e >= 0 && holders.get(r.e) instanceof Set ? [...holders.get(r.e)] : null;
  run.sharedEpochs = new Set(leaderships.filter((r) => r.shared).map((r) => r.e));
};

/* For each lane, the intervals in which it receives nothing from another (report/connectivity.py). */
const readConnectivity = () => {
  const { connectivity, lanes } = run;
  for (const key of ['t', 'a', 'l', 'rt', 'rh', 'ru']) connectivity[key] = sum(connectivity[key]);
  const open = new Map();
  const until = connectivity.until === null ? run.end : connectivity.until;
  for (let k = 0; k < connectivity.t.length; k++) {
    const atom = connectivity.atoms[connectivity.a[k]];
    const before = open.get(connectivity.a[k]);
    if (atom[0] !== 'drops' || !lanes[atom[1]] || typeof atom[2] !== 'number') continue;
    if (before) before.b = connectivity.t[k];
    open.delete(connectivity.a[k]);
    if (!connectivity.l[k]) continue;
    const blocked = { peer: atom[2], a: connectivity.t[k], b: until, level: connectivity.l[k] };
    lanes[atom[1]].blocked.push(blocked);
    open.set(connectivity.a[k], blocked);
  }
};

/* For each leadership, from when to when its leader could not lead: it was paused, a healthy majority was without
   it, or it stayed too long without a quorum. */
const readImpaired = () => {
  const { connectivity, leaderships } = run;
  const intervals = [];
  const until = connectivity.until === null ? run.end : connectivity.until;
  (run.lease ? [] : connectivity.majority).forEach(([t, hosts], k) => {
    const next = connectivity.majority[k + 1];
    const isOf = (h) => !hosts.includes(h);
    if (hosts) intervals.push({ a: t, b: next ? next[0] : until, isOf, why: 'outside the majority' });
  });
  for (const { a, b, quorumless } of run.violations) {
    const isOf = (h) => quorumless.includes(run.hosts[h].name);
    if (quorumless && a !== null) intervals.push({ a, b, isOf, why: 'without a quorum' });
  }
  const paused = new Map();
  for (let k = 0; k < connectivity.t.length; k++) {
    const [kind, host] = connectivity.atoms[connectivity.a[k]];
    if (kind !== 'paused') continue;
    if (paused.has(host)) paused.get(host).b = connectivity.t[k];
    paused.delete(host);
    if (connectivity.l[k] < 2) continue;
    const interval = { a: connectivity.t[k], b: until, isOf: (h) => h === host, why: 'paused' };
    paused.set(host, interval);
    intervals.push(interval);
  }
  intervals.sort((one, other) => one.a - other.a);
  for (const r of leaderships) {
    r.impaired = [];
    for (const s of intervals) {
      if (s.a >= r.b || s.b <= r.a || !s.isOf(r.h)) continue;
      const last = r.impaired[r.impaired.length - 1];
      if (last && s.a <= last.b) {
        last.b = Math.max(last.b, Math.min(s.b, r.b));
        if (!last.why.includes(s.why)) last.why = [...last.why, s.why];
      } else r.impaired.push({ a: Math.max(s.a, r.a), b: Math.min(s.b, r.b), why: [s.why] });
    }
  }
};

/* Violations of liveness last from `a` to `b`; they are drawn in rows, and so are the limits of a lease. */
const readSpans = () => {
  const limits = run.lease?.overlaps.filter(({ isLimit }) => isLimit) ?? [];
  run.spans = [...run.violations.filter((v) => v.a !== null), ...limits].sort((v, w) => v.a - w.a);
  run.spanRows = run.spans.length
    ? stacked(
        run.spans,
        (v) => v.a,
        (v) => v.b,
        3,
      )
    : 0;
};

/* Each group's part of the run, as it was packed until the group is first shown. */
const OF_GROUP = [
  'members',
  'lanes',
  'leaderships',
  'sharedEpochs',
  'outages',
  'unknown',
  'primaries',
  'connectivity',
  'violations',
  'spans',
  'spanRows',
  'explanation',
];
const groups = [];
const readGroup = () => {
  run.violations = run.allViolations.filter(({ g }) => g === null || g === run.group);
  run.explanation = run.group === run.explanationGroup ? run.wholeExplanation : [];
  run.lanes = run.lanes.map(laneOf);
  readLeaderships(run.leaderships);
  readConnectivity();
  readImpaired();
  readSpans();
  groups[run.group] = Object.fromEntries(OF_GROUP.map((key) => [key, run[key]]));
};
/* Makes `run` that of another group.  Returns false if the page does not have it, or has not read it yet. */
export const enterGroup = (index) => {
  if (!groups[index]) return false;
  Object.assign(run, { group: index }, groups[index]);
  if (!groups[index].violations) readGroup();
  return true;
};

export const readTimeline = async () => {
  const { violations, ...read } = await unpack('timeline');
  Object.assign(run, read, { allViolations: violations });
  run.end = Math.max(run.end, 1000);
  if (!run.incident) readPhases();
  readGroup();
  run.transitions = run.lanes.reduce((n, lane) => n + lane.n, 0);
};
export const readRest = async () => {
  const read = await unpack('rest');
  read.ops.i = sum(read.ops.i);
  run.lanes.forEach((lane, h) => {
    for (const key in read.lanes[h]) lane[key] = sum(read.lanes[h][key]);
  });
  run.rest = read;
  groups.push(...read.groups);
};

/* The host of a server, by its sid; undefined if it is not in the run. */
export const hostOf = (sid) => run.hosts.find((host) => host.sid === String(sid));

/* A lane's state at `t`. */
export const stateOf = (lane, t) => {
  const k = lastAtMost(lane.t, t);
  if (k < 0) return { role: DOWN, established: false, epoch: -1, leader: -1, phase: 0 };
  const state = lane.s[k];
  return {
    role: roleOf(state),
    phase: phaseOf(state),
    established: isEstablished(state),
    epoch: lane.e[k],
    leader: lane.l[k],
  };
};
