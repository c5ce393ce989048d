/* Draws the row of gaps that were compared with a deadline, and shades what was allowed (see report/chart/gaps.py). */
import { ctx, size } from './canvas.js';
import { colors } from './colors.js';
import { used } from './legend.js';
import { run } from './run.js';
import { xOf } from './view.js';

const HEIGHT = 10;
/* The color and the opacity of each legend entry. board.css has the same values. */
const SHADES = { counted: ['ink', 0.75], allowed: ['good', 0.3], uncertain: ['limit', 0.45] };
let top = 0;

const shownGaps = () => run.gaps.filter(({ g }) => g === null || g === run.group);

/* Places the row at `y`, and returns its bottom edge. */
export const layoutGaps = (y) => {
  top = y;
  return run.gaps.length ? y + HEIGHT + 8 : y;
};
export const gapsMiddle = () => (run.gaps.length ? top + HEIGHT / 2 : null);

export const gapAt = (x, y) =>
  y >= top - 2 && y < top + HEIGHT + 2 ? shownGaps().find(({ a, b }) => xOf(a) - 2 <= x && x <= xOf(b) + 2) : undefined;

const shade = (entry, a, b) => {
  const x = Math.max(xOf(a), size.gutter);
  const width = Math.min(xOf(b), size.width) - x;
  if (width <= 0) return;
  const [color, opacity] = SHADES[entry];
  ctx.fillStyle = colors.sheet;
  ctx.fillRect(x, top, width, HEIGHT);
  ctx.fillStyle = colors[color];
  ctx.globalAlpha = opacity;
  ctx.fillRect(x, top, width, HEIGHT);
  ctx.globalAlpha = 1;
  if (width >= 1) used.add(entry);
};

export const drawGaps = () => {
  for (const { a, b, allowed, uncertain } of shownGaps()) {
    shade('counted', a, b);
    for (const span of allowed) shade('allowed', ...span);
    for (const span of uncertain) shade('uncertain', ...span);
  }
};
