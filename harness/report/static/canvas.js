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
export const PHASE = 20;
export const BAR = 26;
export const STRIP = 13;
export const GAP = 10;
/* Bars of at most so many pixels are painted as a picture (picture.js). */
export const THIN = 3;

/* Writes `text` if they fit into `room`; returns whether they did. */
export const ROOM_MIN = 12;
export const drawIfFits = (text, x, y, room, color, bold) => {
  if (room < ROOM_MIN) return false;
  ctx.font = `${bold ? '600 ' : ''}11px ${size.font}`;
  if (ctx.measureText(text).width > room) return false;
  ctx.fillStyle = color;
  ctx.fillText(text, x, y);
  return true;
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
