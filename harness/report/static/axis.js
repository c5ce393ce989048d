/* Draws the area above the lanes: the time axis, the run's phases, a flag at each violation, and a bar for each
   violation that lasted for a period. */
import { AXIS, PHASE, ctx, drawLabel, size, widthOf } from './canvas.js';
import { colors } from './colors.js';
import { duration, timestamp } from './formatting.js';
import { used } from './legend.js';
import { run } from './run.js';
import { selection, view, xOf } from './view.js';

const STEPS_S = [
  1e-4, 2e-4, 5e-4, 1e-3, 2e-3, 5e-3, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900,
  1800, 3600, 7200, 14400, 43200, 86400, 172800, 604800, 2592000,
];
const STEPS = STEPS_S.map((s) => s * 1e6);

const FLAG = 104; // the width that a violation's flag needs

const drawPhase = (phase, i) => {
  const a = xOf(phase.t);
  const b = i + 1 < run.phases.length ? xOf(run.phases[i + 1].t) : xOf(run.end);
  if (b < size.gutter || a > size.width) return;
  const x0 = Math.max(a, size.gutter);
  const x1 = Math.min(b, size.width);
  ctx.fillStyle = colors.faint;
  ctx.fillRect(x0, AXIS, Math.max(0, x1 - x0 - 2), phase.isOurs ? size.height : PHASE - 3);
  const end = x0 + widthOf(phase.name) + 8;
  if (run.violations.some(({ t }) => xOf(t) > x0 - FLAG && xOf(t) < end)) return;
  drawLabel([phase.name], x0 + 5, AXIS + 8, x1 - x0 - 8, colors.dim);
};

export const drawAxis = () => {
  const extent = (size.width - size.gutter) / (view.until - view.from);
  const room = !run.incident ? 76 : run.incident.hasDays ? 130 : 96;
  const step = STEPS.find((s) => s * extent > room) || STEPS[STEPS.length - 1];
  const shift = (run.incident?.origin ?? 0) % step; // puts ticks on round wall-clock times for imported logs
  ctx.font = `11px ${size.font}`;
  ctx.textAlign = 'center';
  const flag = selection.marker === null ? -Infinity : xOf(selection.marker);
  for (let t = Math.ceil((view.from + shift) / step) * step - shift; t <= view.until; t += step) {
    const x = xOf(t);
    ctx.fillStyle = colors.faint;
    ctx.fillRect(x, AXIS - 5, 1, size.height);
    ctx.fillStyle = colors.dim;
    const covered = x > flag - room / 3 && x < flag + room + (run.incident ? 40 : 14);
    if (!covered && x > size.gutter + 16 && x < size.width - room * 0.29) ctx.fillText(timestamp(t, step), x, 11);
  }
  ctx.textAlign = 'left';
  run.phases.forEach(drawPhase);
};

const flagWidth = (text) => widthOf(text, true) + 10;
const drawFlag = (x, y, text, color) => {
  const left = Math.min(x - 1, size.width - flagWidth(text));
  ctx.fillStyle = color;
  ctx.fillRect(left, y, flagWidth(text), PHASE - 3);
  drawLabel([text], left + 5, y + 8, Infinity, colors.sheet, true);
};
/* Draws a line and a flag at the time that the reader jumped to. */
export const drawMarker = (t) => {
  const x = xOf(t);
  if (x < size.gutter || x > size.width) return;
  ctx.fillStyle = colors.ink;
  ctx.fillRect(x - 0.75, 3, 1.5, size.height);
  drawFlag(x, 3, timestamp(t), colors.ink);
};

/* The height of one row of violation bars. */
export const SPAN = 17;
/* Draws each violation that lasted for a period as a bar, with a tint over the lanes below it. */
export const drawSpans = (top) => {
  for (const v of run.spans) {
    const x0 = Math.max(xOf(v.a), size.gutter);
    const x1 = Math.min(Math.max(xOf(v.b), xOf(v.a) + 2), size.width);
    if (x1 <= size.gutter || x0 >= size.width) continue;
    const y = top + v.row * SPAN;
    const color = v.isLimit ? colors.limit : colors.bad;
    ctx.fillStyle = color;
    ctx.globalAlpha = 0.05;
    ctx.fillRect(x0, y + SPAN - 3, x1 - x0, size.height);
    ctx.globalAlpha = 1;
    ctx.fillStyle = v.isLimit ? colors.sheet : colors['bad-faint'];
    ctx.fillRect(x0, y, x1 - x0, SPAN - 3);
    ctx.strokeStyle = color;
    ctx.lineWidth = 1.2;
    ctx.strokeRect(x0 + 0.6, y + 0.6, x1 - x0 - 1.2, SPAN - 4.2);
    const text = v.isLimit ? 'unavoidable overlap' : `✕ ${v.condition || v.guarantee}`;
    const room = x1 - x0 - 10;
    const y1 = y + SPAN / 2 - 1;
    // With a lease, the leader row shows the durations, because an overlap's bar also covers its pauses.
    const length = run.lease ? '' : ` for ${duration(v.b - v.a)}`;
    drawLabel([text + length, text, v.isLimit ? 'overlap' : '✕'], x0 + 6, y1, room, color, true);
  }
};

/* Draws a flag for each violation, merging flags that would overlap. Only the selected violation gets a full-height
   line. */
export const flagViolations = () => {
  let group = [];
  const drawGroup = () => {
    if (!group.length) return;
    used.add('violation');
    ctx.fillStyle = colors.bad;
    for (const { t, n } of group) ctx.fillRect(xOf(t) - 1, AXIS, 2, n === selection.violation ? size.height : PHASE);
    const text = group.length > 1 ? `${group.length} violations` : `violation ${group[0].n}`;
    drawFlag(xOf(group[0].t), AXIS, `✕ ${text}`, colors.bad);
  };
  for (const v of [...run.violations].sort((one, other) => one.t - other.t)) {
    const x = xOf(v.t);
    if (x < size.gutter || x > size.width) continue;
    if (group.length && x - xOf(group[0].t) > FLAG) {
      drawGroup();
      group = [];
    }
    group.push(v);
  }
  drawGroup();
};
