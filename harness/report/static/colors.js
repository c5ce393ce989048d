/* The colors of the canvas, as report.css has them for light, dark and paper. */
import { ctx, size } from './canvas.js';

const NAMES = [
  'sheet',
  'ink',
  'dim',
  'line',
  'faint',
  'link',
  'good',
  'bad',
  'bad-faint',
  'limit',
  'leader',
  'elected',
  'follower',
  'looking',
  'leaderless',
  'fault',
  'fault-faint',
];
/* By their names; `stripes` is the pattern over a server that cannot act. */
export const colors = { stripes: null };

/* The same as the numbers that a picture's pixels are; `possibly` is a fault that is not verified. */
export const POSSIBLY = 0.45;
export const pixels = { possibly: 0 };
const pixelOf = (color, alpha) => {
  const rgb = Number.parseInt(color.slice(1), 16); // report.css has its colors as #rrggbb
  return ((Math.round(255 * alpha) << 24) | ((rgb & 255) << 16) | (rgb & 0xff00) | (rgb >> 16)) >>> 0;
};

const stripes = (color) => {
  const tile = document.createElement('canvas');
  tile.width = tile.height = 6;
  const tileCtx = tile.getContext('2d');
  tileCtx.fillStyle = color;
  tileCtx.fillRect(0, 0, 3, 6);
  return ctx.createPattern(tile, 'repeat');
};

export const readColors = () => {
  const style = getComputedStyle(document.documentElement);
  for (const name of NAMES) {
    colors[name] = style.getPropertyValue(`--${name}`).trim();
    pixels[name] = pixelOf(colors[name], 1);
  }
  pixels.possibly = pixelOf(colors.fault, POSSIBLY);
  colors.stripes = stripes(colors.sheet);
  size.font = getComputedStyle(document.body).fontFamily;
};
