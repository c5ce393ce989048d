/* The axis above the lanes: times, the run's phases, and flags on the times of violations; below the phases, from when
   to when a promise about liveness was broken. */
import { AXIS, PHASE, ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { duration, timestamp } from './formatting.js';
import { run } from './run.js';
import { selection, view, xOf } from './view.js';

const STEPS_S = [
  1e-4, 2e-4, 5e-4, 1e-3, 2e-3, 5e-3, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900,
  1800, 3600, 7200, 14400,
];
const STEPS = STEPS_S.map((s) => s * 1e6);

const drawPhase = (phase, i) => {
  const a = xOf(phase.t);
  const b = i + 1 < run.phases.length ? xOf(run.phases[i + 1].t) : xOf(run.end);
  if (b < size.gutter || a > size.width) return;
  const x0 = Math.max(a, size.gutter);
  const x1 = Math.min(b, size.width);
  ctx.fillStyle = colors.faint;
  ctx.fillRect(x0, AXIS, Math.max(0, x1 - x0 - 2), phase.isOurs ? size.height : PHASE - 3);
  drawLabel([phase.name], x0 + 5, AXIS + 8, x1 - x0 - 8, colors.dim);
};

export const drawAxis = () => {
  const extent = (size.width - size.gutter) / (view.until - view.from);
  const step = STEPS.find((s) => s * extent > 76) || STEPS[STEPS.length - 1];
  ctx.font = `11px ${size.font}`;
  ctx.textAlign = 'center';
  const flags = run.violations.filter(({ t }) => t >= view.from && t <= view.until).map(({ t }) => xOf(t));
  for (let t = Math.ceil(view.from / step) * step; t <= view.until; t += step) {
    const x = xOf(t);
    ctx.fillStyle = colors.faint;
    ctx.fillRect(x, AXIS - 5, 1, size.height);
    ctx.fillStyle = colors.dim;
    const covered = flags.some((flag) => x > flag - 22 && x < flag + 58);
    if (!covered && x > size.gutter + 16 && x < size.width - 22) ctx.fillText(timestamp(t, step), x, 11);
  }
  ctx.textAlign = 'left';
  run.phases.forEach(drawPhase);
};

/* `length`: that of its pole. */
export const drawFlag = (t, text, color, length = size.height) => {
  const x = xOf(t);
  if (x < size.gutter || x > size.width) return;
  ctx.fillStyle = color;
  ctx.fillRect(x - 0.75, AXIS - 2, 1.5, length);
  ctx.font = `600 11px ${size.font}`;
  const width = ctx.measureText(text).width + 10;
  const left = Math.min(x - 1, size.width - width);
  ctx.fillRect(left, 2, width, 17);
  ctx.fillStyle = colors.paper;
  ctx.fillText(text, left + 5, 11);
};

/* Violations of liveness, from when to when each lasted: a bar, and a tint over the lanes. */
export const SPAN = 17;
export const drawSpans = (top) => {
  for (const v of run.spans) {
    const x0 = Math.max(xOf(v.a), size.gutter);
    const x1 = Math.min(Math.max(xOf(v.b), xOf(v.a) + 2), size.width);
    if (x1 <= size.gutter || x0 >= size.width) continue;
    const y = top + v.row * SPAN;
    ctx.fillStyle = colors.bad;
    ctx.globalAlpha = 0.05;
    ctx.fillRect(x0, y + SPAN - 3, x1 - x0, size.height);
    ctx.globalAlpha = 1;
    ctx.fillStyle = colors['bad-faint'];
    ctx.fillRect(x0, y, x1 - x0, SPAN - 3);
    ctx.strokeStyle = colors.bad;
    ctx.lineWidth = 1.2;
    ctx.strokeRect(x0 + 0.6, y + 0.6, x1 - x0 - 1.2, SPAN - 4.2);
    const text = `✕ ${v.n} ${v.condition || v.promise}`;
    const room = x1 - x0 - 10;
    const y1 = y + SPAN / 2 - 1;
    drawLabel([`${text} for ${duration(v.b - v.a)}`, text, `✕ ${v.n}`], x0 + 6, y1, room, colors.bad, true);
  }
};

/* Numbers in order, neighbors together: 2–5, or 1, 4; or the first and how many more: 1 +3. */
const numbersOf = (numbers) => {
  const sorted = [...numbers].sort((a, b) => a - b);
  const [first] = sorted;
  const last = sorted[sorted.length - 1];
  if (sorted.length > 1 && last - first === sorted.length - 1) return `${first}–${last}`;
  return sorted.length > 2 ? `${first} +${sorted.length - 1}` : sorted.join(', ');
};

/* Flags that would cover each other become one: ✕ 2–5.  Only the violation that you visit has a line across. */
const FLAG = 70;
export const flagViolations = () => {
  let group = [];
  const drawGroup = () => {
    if (!group.length) return;
    ctx.fillStyle = colors.bad;
    for (const v of group) ctx.fillRect(xOf(v.t) - 0.75, AXIS - 5, 1.5, v.n === selection.violation ? size.height : 10);
    drawFlag(group[0].t, `✕ ${numbersOf(group.map(({ n }) => n))}`, colors.bad, 0);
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
