/* What differs if the history was made from logs: times are wall times, and nothing is known where a log is silent.

   `run.incident` has `origin`, the logs' local time of time 0 in microseconds since 1970, `hasDays`, and for each lane
   in `logEnds` the time of its last line, or null if it has no log.  Of a long history, the lanes have only the span
   `shown`. */
import { BAR, ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { lastAtMost } from './columns.js';
import { used } from './legend.js';
import { isEstablished, run } from './run.js';
import { xOf } from './view.js';

/* Why the state of a server at `t` is not known; empty if it is. */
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

/* In the row of leaders, the spans in which the logs do not show when the gap began or ended.  And the primaries
   that the servers watch, which have no lanes. */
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

/* Stripes over a leader that the others have lost, and a blank after the end of a log. */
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
