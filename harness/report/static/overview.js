/* The strip above the timeline, which shows the whole run and marks the range that the timeline shows. */
import { size } from './canvas.js';
import { colors } from './colors.js';
import { byId } from './elements.js';
import { colorsOf } from './findings.js';
import { display } from './layers.js';
import { run } from './run.js';
import { schedule, selection, setView, view } from './view.js';

const HEIGHT = 24;
const strip = byId('overview');
const ctx = strip.getContext('2d', { alpha: false });
let whole = null; // a cached image of the whole run, valid until the colors or the size change

const xOf = (t) => size.gutter + (t / run.end) * (size.width - size.gutter - 1);
const timeAt = (x) => Math.min(run.end, Math.max(0, ((x - size.gutter) / (size.width - size.gutter - 1)) * run.end));

export const layoutOverview = () => {
  whole = null;
  strip.width = Math.round(size.width * size.scale);
  strip.height = Math.round(HEIGHT * size.scale);
};

const drawWhole = () => {
  ctx.setTransform(size.scale, 0, 0, size.scale, 0, 0);
  ctx.fillStyle = colors.sheet;
  ctx.fillRect(0, 0, size.width, HEIGHT);
  const [since, until] = run.observed;
  ctx.fillStyle = colors.leaderless;
  ctx.fillRect(xOf(since), 6, xOf(until) - xOf(since), 9);
  let last = -1;
  for (const r of run.leaderships) {
    const x = xOf(r.a);
    const width = xOf(r.b) - x;
    if (width < 0.5 && Math.floor(x) === last) continue;
    last = Math.floor(x);
    ctx.fillStyle = colors.elected;
    ctx.fillRect(x, 6, Math.max(width - 1, 0.7), 9);
  }
  for (const { a, b, finding } of run.spans.filter((bar) => bar.finding.harm).reverse()) {
    ctx.fillStyle = colorsOf(finding).fill;
    ctx.fillRect(xOf(a), 6, Math.max(xOf(b) - xOf(a), 2), 9);
  }
  ctx.fillStyle = colors.fault;
  for (const { t } of run.faults) ctx.fillRect(xOf(t[0]), 17, Math.max(xOf(t[3]) - xOf(t[0]), 1), 3);
  for (const v of [...run.violations].reverse()) {
    ctx.fillStyle = colorsOf(v).fill;
    ctx.fillRect(xOf(v.t) - 1, 3, 2, 17);
  }
  ctx.fillStyle = colors.dim;
  ctx.font = `11px ${size.font}`;
  ctx.textBaseline = 'middle';
  ctx.fillText(size.gutter > 70 && display.hasPhases ? 'whole run' : 'all', 12, HEIGHT / 2);
  whole = document.createElement('canvas');
  whole.width = strip.width;
  whole.height = strip.height;
  whole.getContext('2d').drawImage(strip, 0, 0);
};

export const drawOverview = () => {
  if (!whole) drawWhole();
  ctx.setTransform(1, 0, 0, 1, 0, 0);
  ctx.drawImage(whole, 0, 0);
  ctx.setTransform(size.scale, 0, 0, size.scale, 0, 0);
  const { choice } = selection;
  const shown = choice && choice.overview ? choice : { a: view.from, b: view.until };
  const a = xOf(Math.min(shown.a, shown.b));
  const b = Math.max(xOf(Math.max(shown.a, shown.b)), a + 3);
  ctx.globalAlpha = 0.5;
  ctx.fillStyle = colors.sheet;
  ctx.fillRect(size.gutter, 0, a - size.gutter, HEIGHT);
  ctx.fillRect(b, 0, size.width - b, HEIGHT);
  ctx.globalAlpha = 1;
  ctx.strokeStyle = colors.dim;
  ctx.lineWidth = 1.5;
  ctx.strokeRect(a + 0.75, 1, b - a - 1.5, HEIGHT - 2);
};

const timeUnder = (event) => timeAt(event.clientX - strip.getBoundingClientRect().left);
export const bindOverview = () => {
  strip.addEventListener('pointerdown', (event) => {
    strip.setPointerCapture(event.pointerId);
    const t = timeUnder(event);
    selection.choice = { a: t, b: t, overview: true };
  });
  strip.addEventListener('pointermove', (event) => {
    const { choice } = selection;
    if (!choice || !choice.overview) return;
    choice.b = timeUnder(event);
    schedule();
  });
  strip.addEventListener('pointerup', () => {
    const { choice } = selection;
    if (!choice) return;
    selection.choice = null;
    const a = Math.min(choice.a, choice.b);
    const b = Math.max(choice.a, choice.b);
    const half = (view.until - view.from) / 2;
    if (xOf(b) - xOf(a) > 3) setView(a, b);
    else setView(a - half, a + half);
  });
};
