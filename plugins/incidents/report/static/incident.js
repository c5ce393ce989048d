/* The layer for a history that was imported from logs. Times are wall-clock times, and a server's state is
   unknown wherever its log is silent.

   In `run.incident`, `origin` is the logs' local time at run time 0, in microseconds since 1970. `hasDays` says whether
   to show dates. `logEnds` has the time of each lane's last log line, or null if it has no log. For a long history, the
   lanes cover only the period `shown`. `run.primaries` has the leaders without a lane, and `run.unknown` the periods
   that contain an outage whose exact times are unknown. */
import { BAR, ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { lastAtMost } from './columns.js';
import { addLayer, display } from './layers.js';
import { used } from './legend.js';
import { isEstablished, run } from './run.js';
import { xOf } from './view.js';

/* Returns why a server's state at `t` is unknown, or '' if it is known. */
const whyUnknown = (lane, t) => {
  const end = run.incident.logEnds[lane.index];
  if (end === null) return 'no log';
  if (t < run.incident.shown[0] || t > run.incident.shown[1] + 1) return 'omitted from this page';
  return t > end ? 'log has ended' : lastAtMost(lane.t, t) < 0 ? 'state unknown' : '';
};

const describeLeader = (t) => {
  const names = run.leaderships.filter(({ a, b }) => a <= t && t <= b).map(({ h }) => run.hosts[h].name);
  names.push(...run.primaries.filter(([a, b]) => a <= t && t < b).map(([, , name]) => name));
  const { leader } = run.words;
  if (names.length > 1) return `According to the logs, ${names.join(' and ')} each claim to be the ${leader}.`;
  if (names.length) return `According to the logs, ${names[0]} is the ${leader}.`;
  const isGap = run.outages.some(([a, b]) => a <= t && t <= b);
  return isGap ? `According to the logs, at least one server has no ${leader}.` : `The ${leader} is unknown.`;
};

/* Fills part of a lane: opaque with `text`, or translucent without. Returns false if the part is too narrow to draw. */
const cover = (lane, from, until, style, text) => {
  const x0 = Math.max(xOf(from), size.gutter);
  const x1 = Math.min(xOf(until), size.width);
  if (x1 - x0 < 2) return false;
  ctx.fillStyle = style;
  ctx.globalAlpha = text ? 1 : 0.35;
  ctx.fillRect(x0, lane.y, x1 - x0, BAR);
  ctx.globalAlpha = 1;
  if (text) drawLabel([text], x0 + 6, lane.y + BAR / 2, x1 - x0 - 8, colors.dim);
  return true;
};

/* Draws two things in the leader row: the primaries that the servers monitor, which have no lanes, and the periods in
   which the logs do not show when an outage began or ended. */
const drawUnknownLeader = (y) => {
  for (const [a, b, name] of run.primaries) {
    if (!cover({ y }, a, b, colors.leader, '')) continue;
    const x = Math.max(xOf(a), size.gutter);
    drawLabel([name], x + 5, y + BAR / 2 + 0.5, Math.min(xOf(b), size.width) - x - 8, colors.ink);
  }
  for (const [a, b, length] of run.unknown) {
    if (!cover({ y }, a, b, colors.leaderless, '')) continue;
    const x = Math.max(xOf(a), size.gutter);
    const texts = [`uncertain: ${run.wording.nobody} for ${length}`, 'uncertain', '?'];
    drawLabel(texts, x + 5, y + BAR / 2 + 0.5, Math.min(xOf(b), size.width) - x - 8, colors.ink);
  }
};

/* Draws stripes over a leader that the other servers have lost, and blanks the parts of the lane without log data. */
const drawUnknown = (lane) => {
  for (const { h, b } of run.leaderships) {
    const k = h === lane.index ? lastAtMost(lane.t, b) : -1;
    if (k < 0 || !isEstablished(lane.s[k])) continue;
    const next = lane.changes[k];
    if (cover(lane, b, next < lane.n ? lane.t[next] : run.end, colors.stripes, '')) used.add('impaired');
  }
  const end = run.incident.logEnds[lane.index];
  cover(lane, 0, run.incident.shown[0], colors.sheet, 'omitted from this page');
  cover(lane, run.incident.shown[1], run.end, colors.sheet, 'omitted from this page');
  cover(lane, end ?? 0, run.end, colors.sheet, end === null ? 'no log' : 'log has ended');
};

/* Formats a time as the wall-clock time of the imported logs. */
const wallTime = (us, digits, step) => {
  const at = run.incident.origin + Math.round(us);
  const date = new Date(Math.floor(at / 1e3));
  const day = `${date.toUTCString().slice(8, 11)} ${date.getUTCDate()}`;
  if (step >= 86400e6) return day;
  const fraction = digits ? `.${String(at % 1e6).padStart(6, '0')}`.slice(0, step < 10 ? 4 : digits + 1) : '';
  return `${run.incident.hasDays ? `${day} ` : ''}${date.toISOString().slice(11, step >= 60e6 ? 16 : 19)}${fraction}`;
};

/* Parses a time of day, and returns the first run time at which the imported logs' clock shows it, or null. */
const wallTimeIn = (text) => {
  const m = /^(\d\d?):(\d\d)(?::(\d\d(?:\.\d+)?))?$/.exec(text);
  const us = m && ((Number(m[1]) * 60 + Number(m[2])) * 60 + Number(m[3] || 0)) * 1e6;
  return m ? (us - (run.incident.origin % 86400e6) + 86400e6) % 86400e6 : null;
};

addLayer({
  prepare() {
    const { origin, hasDays } = run.incident;
    display.clock = { origin, labelWidth: hasDays ? 130 : 96, format: wallTime, parse: wallTimeIn };
    display.hasPhases = false;
    display.hasLinks = false;
    display.opensOnExplanation = true;
    display.groupKeys.push('unknown', 'primaries');
  },
  drawBehindLeaders: drawUnknownLeader,
  drawLane: drawUnknown,
  describeState: (lane, t) => (whyUnknown(lane, t) ? [whyUnknown(lane, t)] : null),
  describeInstant: describeLeader,
});
