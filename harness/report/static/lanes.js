/* A lane: the bars of a server, below them a line for each server that it receives nothing from, and its faults. */
import { drawBars } from './bars.js';
import { BAR, STRIP, THIN, ctx, size } from './canvas.js';
import { POSSIBLY, colors, pixels } from './colors.js';
import { LINES, drawRow, flushPicture, picture } from './picture.js';
import { run } from './run.js';
import { selection, view, xOf } from './view.js';

const LINE = 3;

/* Lays out a lane at `y`, and returns its bottom. */
export const layoutLane = (lane, y) => {
  lane.y = y;
  lane.blockedTop = y + BAR + 4;
  lane.blockedHeight = lane.blocked.length ? Math.min(LINES, run.lanes.length - 1) * LINE + 2 : 0;
  lane.faultsTop = lane.blockedTop + lane.blockedHeight;
  lane.height = BAR + 3 + lane.blockedHeight + lane.rows * (STRIP + 1) + 4;
  return y + lane.height;
};
export const faultTop = (lane, row) => lane.faultsTop + row * (STRIP + 1);
export const faultRowAt = (lane, y) => Math.floor((y - lane.faultsTop) / (STRIP + 1));

/* Below the bar, a line for each server that this one receives nothing from, in lane order; pale if unverified. */
const drawBlocked = (lane) => {
  if (!lane.blocked.length) return;
  const { levels, dots } = picture;
  const { width, gutter } = size;
  const top = lane.blockedTop;
  const most = Math.max(1, run.lanes.length - 1);
  const rows = Math.min(LINES, most);
  const extent = (width - gutter) / (view.until - view.from);
  ctx.fillStyle = colors.bad;
  levels.fill(0);
  for (const { peer, a, b, level } of lane.blocked) {
    const x0 = Math.max(gutter + (a - view.from) * extent, gutter);
    const x1 = Math.min(gutter + (b - view.from) * extent, width);
    if (x1 < gutter || x0 > width) continue;
    const row = Math.floor(((peer > lane.index ? peer - 1 : peer) * rows) / most);
    if (x1 - x0 > THIN) {
      ctx.globalAlpha = level > 1 ? 1 : POSSIBLY;
      ctx.fillRect(x0, top + row * LINE, x1 - x0, LINE - 1);
      continue;
    }
    const until = Math.min(width, Math.max(Math.floor(x0) + 1, Math.floor(x1)));
    for (let x = Math.floor(x0); x < until; x++) {
      if (level > levels[row * width + x]) levels[row * width + x] = level;
    }
  }
  ctx.globalAlpha = 1;
  for (let i = 0; i < levels.length; i++) dots[i] = levels[i] > 1 ? pixels.sure : levels[i] ? pixels.possibly : 0;
  flushPicture();
  for (let row = 0; row < rows; row++) drawRow(row, top + row * LINE, LINE - 1);
};

/* A fault that is wide enough for its pattern, and for its name if that fits. */
const drawFault = (lane, fault, top, x0, x1) => {
  ctx.fillStyle = colors['fault-faint'];
  ctx.fillRect(x0, top, x1 - x0, STRIP);
  const begins = Math.max(xOf(fault.t[1]), size.gutter - 2);
  const ends = Math.min(Math.max(xOf(fault.t[2]), xOf(fault.t[1])), size.width + 2);
  if (ends > begins) {
    ctx.fillStyle = colors.patterns[fault.style] || colors.patterns.other;
    ctx.globalAlpha = 0.75;
    ctx.fillRect(begins, top, ends - begins, STRIP);
    if (fault.style === 'paused') {
      ctx.fillStyle = colors.patterns.impaired;
      ctx.globalAlpha = 0.55;
      ctx.fillRect(begins, lane.y, ends - begins, BAR);
    }
    ctx.globalAlpha = 1;
  }
  ctx.strokeStyle = colors.fault;
  ctx.strokeRect(x0 + 0.5, top + 0.5, x1 - x0 - 1, STRIP - 1);
  if (x1 - x0 < 20) return;
  ctx.font = `600 10px ${size.font}`;
  for (const text of [`${fault.kind} ${fault.id}`, fault.id]) {
    const extent = ctx.measureText(text).width;
    if (x1 - x0 < extent + 10) continue;
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0 + 3, top + 1.5, extent + 5, STRIP - 3);
    ctx.fillStyle = colors.ink;
    ctx.fillText(text, x0 + 5.5, top + STRIP / 2 + 0.5);
    return;
  }
};

/* The faults that hit a lane's host, in their rows; of those too narrow for a pattern one for each pixel. */
const drawFaults = (lane) => {
  const narrow = [[], [], [], []]; // for each row: from which pixel to which
  ctx.lineWidth = 1;
  for (const { fault, row } of lane.faults) {
    const a = xOf(fault.t[0]);
    const b = xOf(fault.t[3]);
    if (b < size.gutter || a > size.width) continue;
    const x0 = Math.max(a, size.gutter - 2);
    const x1 = Math.min(Math.max(b, a + 2), size.width + 2);
    if (x1 - x0 > THIN) {
      drawFault(lane, fault, faultTop(lane, row), x0, x1);
      continue;
    }
    const strokes = narrow[row];
    const last = strokes.length - 1;
    const pixel = Math.floor(x0);
    if (last >= 0 && pixel <= strokes[last]) strokes[last] = Math.max(strokes[last], pixel + 1);
    else strokes.push(pixel, pixel + 1);
  }
  ctx.fillStyle = colors.fault;
  ctx.globalAlpha = 0.6;
  narrow.forEach((strokes, row) => {
    for (let i = 0; i < strokes.length; i += 2) {
      ctx.fillRect(strokes[i], faultTop(lane, row), strokes[i + 1] - strokes[i], STRIP);
    }
  });
  ctx.globalAlpha = 1;
};

export const drawLane = (lane) => {
  const { t, n, y } = lane;
  ctx.fillStyle = colors['fault-faint'];
  ctx.globalAlpha = 0.5;
  for (const { fault } of lane.faults) {
    const a = xOf(fault.t[0]);
    const b = xOf(fault.t[3]);
    if (b >= size.gutter && a <= size.width && b - a >= 1) ctx.fillRect(a, y - 3, b - a, lane.height + 3);
  }
  ctx.globalAlpha = 1;
  ctx.fillStyle = colors.line;
  ctx.fillRect(size.gutter, y + BAR, size.width - size.gutter, 1);
  drawBars(lane);
  drawBlocked(lane);
  drawFaults(lane);
  const { chosen } = selection;
  if (!chosen || chosen.lane !== lane || chosen.k >= n) return;
  const x0 = xOf(t[chosen.k]);
  const x1 = chosen.k + 1 < n ? xOf(t[chosen.k + 1]) : xOf(run.end);
  ctx.strokeStyle = colors.ink;
  ctx.lineWidth = 2;
  ctx.strokeRect(x0, y - 2, Math.max(x1 - x0, 2), BAR + 4);
};
