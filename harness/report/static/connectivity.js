/* The state of the cluster at one instant: its links, its servers and the healthy majority.

   This is what the checker knows (see report/chart/connectivity.py). A fault's effect has a level: 0 is inactive, 1 is
   possibly active, and 2 is certainly active. */
import { askLayers } from './layers.js';
import { describeMember, isOutside, memberAt } from './membership.js';
import { BROADCAST, DOWN, FOLLOWING, LEADING, LOOKING, OBSERVING, PHASES } from './run.js';
import { hostOf, isService, run, stateOf } from './run.js';

export const possibly = (level) => (level === 1 ? ' (possibly)' : '');

/* Returns the cluster's state at `t`: which servers run, the healthy majority (or null), and `has`, which gives an
   effect's level. `known` is false if the page has no data for that time. */
export const clusterAt = (t) => {
  const { connectivity } = run;
  const levels = new Map();
  const runs = run.lanes.map(() => null);
  const { t: times, a, l, rt, rh, ru } = connectivity;
  for (let k = 0; k < times.length && times[k] <= t; k++) levels.set(a[k], l[k]);
  for (let k = 0; k < rt.length && rt[k] <= t; k++) runs[rh[k]] = ru[k] === 1;
  let majority = null;
  for (const [at, hosts] of connectivity.majority) {
    if (at > t) break;
    majority = hosts;
  }
  const byKind = {};
  for (const [atom, level] of levels) {
    if (!level) continue;
    const [kind, ...hosts] = connectivity.atoms[atom];
    (byKind[kind] ||= new Map()).set(hosts.join(' '), level);
  }
  const has = (kind, ...hosts) => (byKind[kind] && byKind[kind].get(hosts.join(' '))) || 0;
  return { runs, majority, has, known: connectivity.until === null || t <= connectivity.until };
};

export const isDown = (lane, t, cluster) => cluster.runs[lane.index] === false || stateOf(lane, t).role === DOWN;

const describeRole = ({ role, established, epoch, leader }) => {
  const { words } = run;
  const inEpoch = epoch >= 0 ? `, ${words.epoch} ${epoch}` : '';
  if (role === LEADING) return `${established ? words.leader : 'elected'}${inEpoch}`;
  if (role === LOOKING) return words.looking;
  if (role !== FOLLOWING && role !== OBSERVING) return 'starting';
  const host = hostOf(leader);
  return `${host ? `${role === OBSERVING ? 'observes' : 'follows'} ${host.name}` : words.follower}${inEpoch}`;
};

/* Returns phrases that describe a lane's server at `t`: first what it is doing, and then its faults. */
export const describeState = (lane, t, cluster) => {
  const state = stateOf(lane, t);
  const member = memberAt(lane, t);
  const faults = member && member.status !== 'voter' ? [describeMember(member)] : [];
  for (const [kind, text] of [
    ['paused', 'paused'],
    ['program', 'one process stopped'],
    ['clock', 'clock skewed'],
    ['disk', 'disk stuck'],
    ['cpu', 'CPU throttled'],
  ]) {
    const level = cluster.has(kind, lane.index);
    if (level) faults.push(`${text}${possibly(level)}`);
  }
  const ofLayer = askLayers('describeState', lane, t, { faults, isDown: isDown(lane, t, cluster) });
  if (ofLayer) return ofLayer;
  if (isDown(lane, t, cluster)) return isOutside(lane, t) ? faults : ['down', ...faults];
  if (isService(lane)) return ['running', ...faults];
  if (!lane.isMember) return [`not in this ${run.words.group}`, ...faults];
  const isJoining = run.words.zab && state.role >= FOLLOWING && state.phase < BROADCAST;
  return [describeRole(state) + (isJoining ? ` in ${PHASES[state.phase]}` : ''), ...faults];
};

/* Describes which servers have a blocked or degraded link to this lane's server. */
export const describeLinks = (lane, cluster) => {
  const peers = [];
  const poor = [];
  for (const other of run.lanes) {
    if (other === lane) continue;
    const drops = cluster.has('drops', lane.index, other.index);
    if (drops) peers.push(other.host.name + possibly(drops));
    else if (cluster.has('degraded', lane.index, other.index)) poor.push(other.host.name);
  }
  return [peers.length && `isolated from ${peers.join(', ')}`, poor.length && `degraded link from ${poor.join(', ')}`]
    .filter(Boolean)
    .join('; ');
};
