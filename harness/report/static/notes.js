/* Draws the row of notes that a test added: a mark for each note, and as much of its text as fits before the next. */
import { STRIP, ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { run } from './run.js';
import { xOf } from './view.js';

const PADDING = 5;
const LENGTHS = [60, 30, 15, 6];
let top = 0;

/* Places the row at `y`, and returns its bottom edge. */
export const layoutNotes = (y) => {
  top = y;
  return run.notes.length ? y + STRIP + 6 : y;
};
export const notesTop = () => (run.notes.length ? top : null);

export const noteAt = (x, y) =>
  y >= top && y < top + STRIP ? run.notes.findLast(({ t }) => xOf(t) - 3 <= x) : undefined;

export const drawNotes = () => {
  run.notes.forEach(({ t, text }, n) => {
    const x = xOf(t);
    if (x < size.gutter || x > size.width) return;
    const right = Math.min(size.width, n + 1 < run.notes.length ? xOf(run.notes[n + 1].t) : Infinity);
    const texts = [text, ...LENGTHS.map((length) => `${text.slice(0, length)}…`)];
    ctx.fillStyle = colors.ink;
    ctx.fillRect(Math.round(x), top, 2, STRIP);
    drawLabel(texts, x + PADDING, top + STRIP / 2 + 0.5, right - x - 2 * PADDING, colors.ink);
  });
};
