/* Draws the fault rows above the servers, with a named bar for each fault.

   A name is never truncated. It goes inside its bar or next to it, and a shorter name is used if the next fault is too
   close. The faults that the explanation names are drawn solid. */
import { STRIP, THIN, ctx, drawLabel, size, widthOf } from './canvas.js';
import { colors } from './colors.js';
import { used } from './legend.js';
import { run } from './run.js';
import { xOf } from './view.js';

const ROWS_MIN = 3;
const ROWS_MAX = 6;
const ROW = STRIP + 2;
const PADDING = 5;
const NAME_MIN = 20;
let top = 0;
let rows = []; // the faults in each row, in time order

const rowsNeeded = (faults) => {
  const ends = [];
  for (const { t } of faults) {
    const free = ends.findIndex((end) => end <= t[0]);
    if (free >= 0) ends[free] = t[3];
    else if (ends.push(t[3]) === ROWS_MAX) break;
  }
  return Math.min(faults.length, Math.max(ROWS_MIN, ends.length));
};
/* Assigns each fault to the row that has been free the longest, which leaves the most room for names. */
const arrange = () => {
  const faults = [...run.faults].sort((one, other) => one.t[0] - other.t[0]);
  const reserved = run.focus ? (run.focus[1] - run.focus[0]) / 4 : 0;
  const ends = new Array(rowsNeeded(faults)).fill(-1);
  rows = ends.map(() => []);
  for (const fault of faults) {
    const row = ends.indexOf(Math.min(...ends));
    rows[row].push(fault);
    ends[row] = Math.max(ends[row], fault.t[3] + (fault.blamed ? reserved : 0));
  }
};

/* Places the rows at `y`, and returns their bottom edge. */
export const layoutFaults = (y) => {
  arrange();
  top = y;
  return rows.length ? y + rows.length * ROW + 6 : y;
};
export const faultsTop = () => (rows.length ? top : null);

export const faultAt = (x, y) => {
  const row = rows[Math.floor((y - top) / ROW)] || [];
  return row.findLast(({ t }) => xOf(t[0]) - 3 <= x && x <= xOf(t[3]) + 3);
};

/* Draws a fault's bar: pale while it is possibly active, and stronger from its verification until it is undone. */
const drawBar = ({ t, blamed }, x0, x1, y) => {
  ctx.fillStyle = colors.fault;
  if (x1 - x0 <= THIN && x0 >= size.gutter) {
    ctx.fillRect(Math.round(x0), y, 2, STRIP); // its edge is all that shows
    return;
  }
  ctx.globalAlpha = blamed ? 0.75 : 0.16;
  ctx.fillRect(x0, y, x1 - x0, STRIP);
  const sure = Math.max(xOf(t[1]), x0);
  ctx.globalAlpha = blamed ? 1 : 0.2;
  ctx.fillRect(sure, y, Math.max(0, Math.min(xOf(t[2]), x1) - sure), STRIP);
  ctx.globalAlpha = 1;
  if (x0 >= size.gutter) ctx.fillRect(x0, y, 2, STRIP);
};

/* Draws the longest name that fits between `left` and `right`. Returns the x at which the bar and its name end. */
const drawName = ({ names, blamed }, [left, x0, x1, right], y) => {
  for (const name of names) {
    const width = widthOf(name, blamed) + 2 * PADDING;
    const isInside = width <= Math.min(x1, right) - x0;
    const x = isInside ? x0 + 1 : x1 + width <= right ? x1 : x0 - width;
    if (!isInside && x < left) continue;
    const color = blamed && isInside ? colors.sheet : blamed ? colors.fault : colors.ink;
    drawLabel([name], x + PADDING, y + STRIP / 2 + 0.5, width, color, blamed);
    return Math.max(x1, x + width);
  }
  return x1;
};

const drawRow = (faults, y) => {
  let left = size.gutter;
  faults.forEach((fault, n) => {
    const a = xOf(fault.t[0]);
    const b = xOf(fault.t[3]);
    if (b < size.gutter || a > size.width) return;
    const x0 = Math.max(a, size.gutter - 2);
    const x1 = Math.min(Math.max(b, a + 2), size.width);
    if (x1 < left + 1 && !fault.blamed) return; // another fault already covers these pixels
    const right = n + 1 < faults.length ? Math.min(size.width, xOf(faults[n + 1].t[0])) : size.width;
    used.add(fault.blamed ? 'blamed' : 'fault');
    drawBar(fault, x0, x1, y);
    left = Math.max(left, right - left < NAME_MIN ? x1 : drawName(fault, [left, x0, x1, right], y));
  });
};
export const drawFaults = () => {
  rows.forEach((faults, row) => drawRow(faults, top + row * ROW));
  if (!rows.length || used.has('fault') || used.has('blamed')) return;
  drawLabel(['none in this time range'], size.gutter + PADDING, top + STRIP / 2, size.width, colors.dim);
};
