/* The timeline's canvas: its size, and what everything that is drawn on it draws with. */
import { byId } from './elements.js';

export const stage = byId('stage');
export const canvas = byId('lanes');
export const ctx = canvas.getContext('2d', { alpha: false });

/* In CSS pixels: `gutter` is the width of the names on the left, `scale` the device's pixels in each.  `font`: the
   family in which all is written. */
export const size = { width: 0, height: 0, gutter: 0, scale: 1, font: '' };

/* Heights: of the axis, the phases below it, a server's bar, a fault's strip, the gap between two lanes. */
export const AXIS = 24;
export const PHASE = 18;
export const BAR = 24;
export const STRIP = 16;
export const GAP = 6;
/* Bars of at most so many pixels are painted as a picture (picture.js). */
export const THIN = 3;

/* The width of a label.  Measuring is slow, and most labels come again in the next frame. */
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

/* Writes the first of the texts that fits into `room`, if any does. */
export const ROOM_MIN = 8;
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
