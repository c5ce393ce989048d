/* Marks the "What happened" events on the timeline. Each event is a number, with a line down to its server.

   Numbers that would overlap are moved apart. Events outside the visible range stay at its edge. */
import { BAR, ctx, size } from './canvas.js';
import { colors } from './colors.js';
import { run } from './run.js';
import { xOf } from './view.js';

const RADIUS = 9;
const STEP = 2 * RADIUS + 2;
const HEIGHT = 28;
let top = 0;
let places = [];

/* Places the row at `y`, and returns its bottom edge. */
export const layoutExplanation = (y) => {
  top = y;
  return run.explanation.length ? y + HEIGHT : y;
};
export const explanationTop = () => (run.explanation.length ? top : null);

export const explanationLineAt = (x, y) =>
  y >= top && y < top + HEIGHT ? run.explanation.find((_, n) => Math.abs(places[n] - x) <= RADIUS) : undefined;

/* Returns the sorted x positions moved apart, so that the numbers neither overlap nor leave the canvas. */
const spread = (xs) => {
  let least = size.gutter + RADIUS + 2;
  const apart = xs.map((x) => (least = Math.max(x, least) + STEP) - STEP);
  let most = size.width - RADIUS - 2;
  for (let n = apart.length - 1; n >= 0; n--) most = (apart[n] = Math.min(apart[n], most)) - STEP;
  return apart;
};
const drawDot = (x, y, radius) => {
  ctx.beginPath();
  ctx.arc(x, y, radius, 0, 2 * Math.PI);
  ctx.fill();
};
const drawLine = ({ h }, x, place) => {
  const last = run.lanes[run.lanes.length - 1];
  const bottom = h === null ? (last ? last.y + BAR : size.height) : run.lanes[h].y;
  ctx.globalAlpha = 0.6;
  ctx.beginPath();
  ctx.moveTo(place, top + 2 * RADIUS);
  ctx.lineTo(x, top + HEIGHT - 2);
  ctx.lineTo(x, bottom);
  ctx.stroke();
  ctx.globalAlpha = 1;
  if (h !== null) drawDot(x, bottom, 3.5);
};

export const drawExplanation = () => {
  const xs = run.explanation.map(({ t }) => xOf(t));
  places = spread(xs);
  ctx.lineWidth = 1;
  ctx.font = `600 11px ${size.font}`;
  ctx.textAlign = 'center';
  run.explanation.forEach((line, n) => {
    const isInView = xs[n] >= size.gutter && xs[n] <= size.width;
    ctx.fillStyle = ctx.strokeStyle = isInView ? colors.ink : colors.line;
    if (isInView) drawLine(line, xs[n], places[n]);
    drawDot(places[n], top + RADIUS, RADIUS);
    ctx.fillStyle = isInView ? colors.sheet : colors.dim;
    ctx.fillText(String(line.n), places[n], top + RADIUS + 0.5);
  });
  ctx.textAlign = 'left';
};
