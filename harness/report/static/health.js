/* Draws the results of a host's health check as a strip below its bar (see report/chart/health.py). */
import { ctx, size } from './canvas.js';
import { colors } from './colors.js';
import { used } from './legend.js';
import { run } from './run.js';
import { xOf } from './view.js';

const STRIP = 6;
const PASSING_STRIP = 2; // Thinner, so that a failure stands out by its shape as well as by its color.
const COLORS = { 'check-passes': 'good', 'check-starting': 'dim', 'check-fails': 'amber', 'check-unhealthy': 'bad' };

const periodsOf = (lane) => run.health?.[lane.index] ?? [];
const legendEntryOf = ({ entry, passed, status }) => {
  if (entry) return entry; // a plug-in's strip names its entry, its `title` and its `events`
  if (passed) return 'check-passes';
  return status === 'healthy' ? 'check-fails' : `check-${status}`;
};

export const healthHeight = (lane) => (periodsOf(lane).length ? STRIP + 1 : 0);
/* Returns the result of a lane's health check at `t`, or undefined if it has none then. */
export const healthAt = (lane, t) => periodsOf(lane).find(({ a, b }) => a <= t && t <= b);
export const isOnHealth = (lane, y) => y >= lane.healthTop - 1 && y <= lane.healthTop + healthHeight(lane);

export const drawHealth = (lane) => {
  for (const period of periodsOf(lane)) {
    if (xOf(period.b) < size.gutter || xOf(period.a) > size.width) continue;
    const x = Math.max(xOf(period.a), size.gutter);
    const width = Math.max(Math.min(xOf(period.b), size.width) - x, 1);
    const entry = legendEntryOf(period);
    ctx.fillStyle = colors[COLORS[entry]];
    ctx.fillRect(x, lane.healthTop, width, period.passed ? PASSING_STRIP : STRIP);
    used.add(entry);
  }
};
