/* Draws one lane: a server's bars, and below them a line for each peer whose packets it does not receive. */
import { drawBars } from './bars.js';
import { BAR, THIN, ctx, drawLabel, size } from './canvas.js';
import { POSSIBLY, colors, pixels } from './colors.js';
import { drawHealth, healthHeight } from './health.js';
import { tellLayers } from './layers.js';
import { used } from './legend.js';
import { LINES, drawRow, flushPicture, picture } from './picture.js';
import { drawMembership, membershipHeight } from './membership.js';
import { PAUSED, run, stateOf } from './run.js';
import { selection, view, xOf } from './view.js';

const LINE = 3;

/* Places a lane at `y`, and returns its bottom edge. */
export const layoutLane = (lane, y) => {
  const isAnyBlocked = run.lanes.some(({ blocked }) => blocked.length);
  lane.y = y;
  lane.healthTop = y + BAR + membershipHeight() + 1;
  lane.blockedTop = lane.healthTop + healthHeight(lane) + 1;
  lane.height = lane.blockedTop - y + (isAnyBlocked ? Math.min(LINES, run.lanes.length - 1) * LINE : 2);
  return y + lane.height;
};

/* Draws a line below the bar for each peer whose packets are blocked, in lane order. Unverified faults are pale. */
const drawBlocked = (lane) => {
  if (!lane.blocked.length) return;
  const { levels, dots } = picture;
  const { width, gutter } = size;
  const top = lane.blockedTop;
  const most = Math.max(1, run.lanes.length - 1);
  const rows = Math.min(LINES, most);
  const extent = (width - gutter) / (view.until - view.from);
  ctx.fillStyle = colors.fault;
  levels.fill(0);
  for (const { peer, a, b, level } of lane.blocked) {
    const x0 = Math.max(gutter + (a - view.from) * extent, gutter);
    const x1 = Math.min(gutter + (b - view.from) * extent, width);
    if (x1 < gutter || x0 > width) continue;
    used.add('blocked');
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
  for (let i = 0; i < levels.length; i++) dots[i] = levels[i] > 1 ? pixels.fault : levels[i] ? pixels.possibly : 0;
  flushPicture();
  for (let row = 0; row < rows; row++) drawRow(row, top + row * LINE, LINE - 1);
};

/* Draws stripes over a server while it is paused. */
const drawPauses = (lane) => {
  ctx.fillStyle = colors.stripes;
  ctx.globalAlpha = 0.35;
  for (const { style, t } of lane.faults) {
    if (style !== 'paused' || stateOf(lane, (t[1] + t[2]) / 2).role === PAUSED) continue; // its bar says so
    const x0 = Math.max(xOf(t[1]), size.gutter);
    const x1 = Math.min(xOf(t[2]), size.width);
    if (x1 - x0 <= THIN) continue;
    used.add('impaired');
    ctx.fillRect(x0, lane.y, x1 - x0, BAR);
  }
  ctx.globalAlpha = 1;
};
/* Tints the lane's background during each fault on this server that the explanation names. */
const drawBlamed = (lane) => {
  ctx.fillStyle = colors['fault-faint'];
  for (const { blamed, t } of lane.faults) {
    if (blamed) ctx.fillRect(xOf(t[0]), lane.y - 3, xOf(t[3]) - xOf(t[0]), lane.height + 6);
  }
};

export const drawLane = (lane) => {
  const { t, n, y } = lane;
  if (!lane.isMember) {
    drawLabel([`not in this ${run.words.group}`], size.gutter + 6, y + BAR / 2, size.width, colors.dim);
    return;
  }
  drawBlamed(lane);
  drawBars(lane);
  drawPauses(lane);
  drawMembership(lane, y + BAR + 1);
  drawHealth(lane);
  tellLayers('drawLane', lane);
  drawBlocked(lane);
  const { chosen } = selection;
  if (!chosen || chosen.lane !== lane || chosen.k >= n) return;
  const x0 = xOf(t[chosen.k]);
  const x1 = chosen.k + 1 < n ? xOf(t[chosen.k + 1]) : xOf(run.end);
  ctx.strokeStyle = colors.ink;
  ctx.lineWidth = 2;
  ctx.strokeRect(x0, y - 2, Math.max(x1 - x0, 2), BAR + 4);
};
