/* The timeline's canvas: its size, and the drawing helpers that all of its parts share. */
import { byId } from './elements.js';

export const stage = byId('stage');
export const canvas = byId('lanes');
export const ctx = canvas.getContext('2d', { alpha: false });

/* Sizes are in CSS pixels. `gutter` is the width of the name column on the left, `scale` is the number of device pixels
   per CSS pixel, and `font` is the font family for all text. */
export const size = { width: 0, height: 0, gutter: 0, scale: 1, font: '' };

/* The heights of the axis, the phase row, a server's bar, a fault's bar, and the gap between two lanes. */
export const AXIS = 24;
export const PHASE = 18;
export const BAR = 24;
export const STRIP = 16;
export const GAP = 6;
/* Bars up to this many pixels wide are painted through a pixel buffer (see picture.js). */
export const THIN = 3;

/* Label widths are cached, because measuring is slow and most labels appear again in the next frame. */
const WIDTHS_MAX = 5000;
const widths = new Map();
export const widthOf = (text, bold) => {
  const key = `${bold ? 'b' : 'r'}${text}`;
  if (!widths.has(key)) {
    if (widths.size >= WIDTHS_MAX) widths.clear();
    ctx.font = `${bold ? '600 ' : ''}11px ${size.font}`;
    widths.set(key, ctx.measureText(text).width);
  }
  return widths.get(key);
};

/* No label is drawn into fewer pixels than this. */
export const ROOM_MIN = 8;
/* Draws the first of `texts` that fits into `room` pixels, or nothing if none fits. */
export const drawLabel = (texts, x, y, room, color, bold) => {
  const text = room < ROOM_MIN ? undefined : texts.find((choice) => widthOf(choice, bold) <= room);
  if (text === undefined) return;
  ctx.font = `${bold ? '600 ' : ''}11px ${size.font}`;
  ctx.fillStyle = color;
  ctx.fillText(text, x, y);
};

const CROWN = [
  [0, 1.5],
  [3, 4],
  [6, 0],
  [9, 4],
  [12, 1.5],
  [11, 8],
  [1, 8],
];
export const drawCrown = (x, y, width) => {
  const unit = width / 12;
  ctx.beginPath();
  CROWN.forEach(([a, b], i) => (i ? ctx.lineTo(x + a * unit, y + b * unit) : ctx.moveTo(x + a * unit, y + b * unit)));
  ctx.closePath();
  ctx.fill();
};
