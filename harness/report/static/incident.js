/* Special handling for a history that was imported from logs. Times are wall-clock times, and a server's state is
   unknown wherever its log is silent.

   In `run.incident`, `origin` is the logs' local time at run time 0, in microseconds since 1970. `hasDays` says whether
   to show dates. `logEnds` has the time of each lane's last log line, or null if it has no log. For a long history, the
   lanes cover only the period `shown`. */
import { BAR, ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { lastAtMost } from './columns.js';
import { used } from './legend.js';
import { isEstablished, run } from './run.js';
import { xOf } from './view.js';

/* Returns why a server's state at `t` is unknown, or '' if it is known. */
export const whyUnknown = (lane, t) => {
  if (!run.incident) return '';
  const end = run.incident.logEnds[lane.index];
  if (end === null) return 'no log';
  if (t < run.incident.shown[0] || t > run.incident.shown[1] + 1) return 'omitted from this page';
  return t > end ? 'log has ended' : lastAtMost(lane.t, t) < 0 ? 'state not logged' : '';
};

export const describeLeader = (t) => {
  const names = run.leaderships.filter(({ a, b }) => a <= t && t <= b).map(({ h }) => run.hosts[h].name);
  names.push(...run.primaries.filter(([a, b]) => a <= t && t < b).map(([, , name]) => name));
  const { leader } = run.words;
  if (names.length > 1) return `According to the logs, ${names.join(' and ')} each claim to be the ${leader}.`;
  if (names.length) return `According to the logs, ${names[0]} is the ${leader}.`;
  const isGap = run.outages.some(([a, b]) => a <= t && t <= b);
  return isGap ? `According to the logs, there is no ${leader}.` : `The logs do not show who the ${leader} is.`;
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
export const drawUnknownLeader = (y) => {
  for (const [a, b, name] of run.primaries) {
    if (!cover({ y }, a, b, colors.leader, '')) continue;
    const x = Math.max(xOf(a), size.gutter);
    drawLabel([name], x + 5, y + BAR / 2 + 0.5, Math.min(xOf(b), size.width) - x - 8, colors.ink);
  }
  for (const [a, b, length] of run.unknown) {
    if (!cover({ y }, a, b, colors.leaderless, '')) continue;
    const x = Math.max(xOf(a), size.gutter);
    const texts = [`not in the logs: ${run.wording.nobody} for ${length}`, 'not in the logs', '?'];
    drawLabel(texts, x + 5, y + BAR / 2 + 0.5, Math.min(xOf(b), size.width) - x - 8, colors.ink);
  }
};

/* Draws stripes over a leader that the other servers have lost, and blanks the parts of the lane without log data. */
export const drawUnknown = (lane) => {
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
