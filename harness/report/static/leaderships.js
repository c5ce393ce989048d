/* Draws the leader row above the servers. It shows who was the established leader, when there was none, and when the
   leader was impaired: paused, without a quorum, or outside a healthy majority. */
import { BAR, ROOM_MIN, THIN, ctx, drawLabel, size, widthOf } from './canvas.js';
import { colors } from './colors.js';
import { duration } from './formatting.js';
import { tellLayers } from './layers.js';
import { used } from './legend.js';
import { epochOf, run } from './run.js';
import { view, xOf } from './view.js';

const HALF = BAR / 2;
const LABEL = 110;
/* The height of an outage's strip under a leader that no quorum follows. It keeps the outage as long as its label
   says. */
const FOOT = BAR / 4;

/* Returns the longest part of a period that no leadership covers. An isolated leader is drawn on top of an outage. */
const widestGap = (leaderships, from, until) => {
  let widest = [from, from];
  let free = from;
  for (const { a, b } of [...leaderships.filter((r) => r.a < until && r.b > from), { a: until, b: until }]) {
    if (a - free > widest[1] - widest[0]) widest = [free, a];
    free = Math.max(free, b);
  }
  return widest;
};
/* Fills the visible outages, and returns those that are wide enough for a label. */
const fillOutages = (top, height, extent) => {
  const wide = [];
  ctx.fillStyle = colors.leaderless;
  for (const outage of run.outages) {
    const x0 = Math.max(size.gutter + (outage[0] - view.from) * extent, size.gutter - 2);
    const x1 = size.gutter + (outage[1] - view.from) * extent;
    if (x1 < size.gutter || x0 > size.width || x1 - x0 < 0.5) continue;
    ctx.fillRect(x0, top, x1 - x0, height);
    if (x1 - x0 >= 30) wide.push(outage);
  }
  return wide;
};
const drawOutages = (inView, top, extent) => {
  for (const [a, b, stated] of fillOutages(top, BAR, extent)) {
    const [from, until] = [Math.max(a, view.from), Math.min(b, view.until)];
    const [start, end] = widestGap(inView, from, until).map(xOf);
    const length = (stated ?? duration(b - a)) + (end - start < xOf(until) - xOf(from) - THIN ? ' in total' : '');
    const labels = [`${run.wording.nobody} for ${length}`, length];
    drawLabel(labels, start + 5, top + HALF + 0.5, end - start - 8, colors.ink);
  }
};

const titleOf = (r) => run.hosts[r.h].name + epochOf(r.e);

/* Draws stripes and a reason over the parts of a leadership in which the leader was impaired. */
const drawImpaired = (r, top) => {
  for (const { a, b, why } of r.impaired) {
    const x0 = Math.max(xOf(a), size.gutter - 2);
    const x1 = Math.min(xOf(b), size.width + 2);
    if (x1 - x0 < 1) continue;
    used.add('impaired');
    const y = a < r.joint ? top + HALF : top;
    const height = a < r.joint ? HALF : BAR;
    const middle = y + (b > r.rivaled ? HALF : height) / 2;
    ctx.globalAlpha = 0.35;
    ctx.fillStyle = colors.stripes;
    ctx.fillRect(x0, y, x1 - x0, height);
    ctx.globalAlpha = 1;
    if (x1 - x0 < 30) continue;
    const { name } = run.hosts[r.h];
    const reasons = why.join(', ');
    const texts = [`${titleOf(r)}, ${reasons}`, `${name}, ${reasons}`, `${name}, ${why[0]}`, why[0]];
    const text = texts.find((choice) => widthOf(choice) + 18 < x1 - x0);
    if (!text) continue;
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0 + 4, middle - 6, widthOf(text) + 8, 12);
    drawLabel([text], x0 + 8, middle + 0.5, x1 - x0, colors.ink);
  }
};

/* Draws the leader's name where it leads alone, or else in its half of the row. The name ends where the leader is
   impaired. */
const drawName = (r, x0, x1, top) => {
  const joint = Math.max(xOf(r.joint), x0);
  const isLower = joint > x0 && x1 - joint < Math.min(LABEL, joint - x0);
  const x = isLower ? x0 : joint;
  const impaired = r.impaired.find(({ b }) => xOf(b) > x);
  const end = Math.min(x1, impaired ? xOf(impaired.a) : x1);
  const isUpper = xOf(r.rivaled) < Math.min(end, x + LABEL);
  const y = top + (isLower ? 1.5 * HALF : isUpper ? HALF / 2 : HALF) + 0.5;
  const others = (r.shared || []).filter((h) => h !== r.h).map((h) => run.hosts[h].name);
  const shared = others.length ? [`${titleOf(r)}, also won by ${others.join(' and ')}`] : [];
  drawLabel([...shared, titleOf(r), run.hosts[r.h].name], x + 5, y, end - x - 8, colors.sheet, true);
};

/* Draws one leadership. While the previous leader still leads, it gets only the lower half of the row. */
const drawLeadership = (r, x0, x1, top) => {
  const joint = Math.min(Math.max(xOf(r.joint), x0), x1);
  if (joint > x0) {
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0 - 1, top + HALF - 1, joint - x0 + 1, HALF + 1);
  }
  ctx.fillStyle = r.shared ? colors.bad : colors.leader;
  if (joint > x0) ctx.fillRect(x0, top + HALF, joint - x0, HALF);
  ctx.fillRect(joint, top, Math.max(0, x1 - joint - 1), BAR);
  drawImpaired(r, top);
  if (x1 - x0 >= ROOM_MIN) drawName(r, x0, x1, top);
};

export const drawLeaderships = (top) => {
  const extent = (size.width - size.gutter) / (view.until - view.from);
  const inView = run.leaderships.filter((r) => r.b >= view.from && r.a <= view.until);
  drawOutages(inView, top, extent);
  tellLayers('drawBehindLeaders', top);
  // Thin leaderships that touch are drawn as one rectangle, from `start` to `end`.
  let start = 0;
  let end = 0;
  const flush = () => {
    if (end === start) return;
    ctx.fillStyle = colors.leader;
    ctx.fillRect(start, top, end - start, BAR);
    start = end;
  };
  for (const r of inView) {
    const x0 = Math.max(size.gutter + (r.a - view.from) * extent, size.gutter - 2);
    const x1 = Math.min(size.gutter + (r.b - view.from) * extent, size.width + 2);
    const left = Math.floor(x0);
    if (x1 - x0 > THIN || left > end) flush();
    if (x1 - x0 > THIN) drawLeadership(r, x0, x1, top);
    else {
      if (left > end) start = left;
      end = Math.max(end, left + Math.max(1, Math.round(x1 - x0)));
    }
  }
  flush();
  fillOutages(top + BAR - FOOT, FOOT, extent);
  for (const r of inView) {
    if (!r.shared) continue;
    used.add('shared');
    const width = xOf(r.b) - xOf(r.a);
    ctx.fillStyle = colors.bad;
    if (width <= THIN) ctx.fillRect(Math.floor(xOf(r.a)), top, Math.max(1, Math.round(width)), BAR);
  }
};
