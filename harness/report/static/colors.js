/* The colors of the canvas, as report.css has them for light, dark and paper. */
import { ctx, size } from './canvas.js';

const NAMES = [
  'paper',
  'sheet',
  'ink',
  'dim',
  'line',
  'faint',
  'gold',
  'bad',
  'bad-faint',
  'looking',
  'fault',
  'fault-faint',
  'empty',
  'on-epoch',
  'link',
];
/* By their names; `epochs` are six, `patterns` the hatchings of faults by their group. */
export const colors = { epochs: [], patterns: {} };

/* Colors as the numbers that a picture's pixels are. */
export const POSSIBLY = 0.45;
export const ALPHAS = [0.38, 0.7, 1];
export const pixels = { epochs: [], plain: [], gold: 0, sure: 0, possibly: 0 };
const pixelOf = (color, alpha) => {
  const rgb = Number.parseInt(color.slice(1), 16); // report.css has its colors as #rrggbb
  return ((Math.round(255 * alpha) << 24) | ((rgb & 255) << 16) | (rgb & 0xff00) | (rgb >> 16)) >>> 0;
};
const readPixels = () => {
  const all = [...colors.epochs, colors.looking]; // the last for epochs that nobody knows
  pixels.epochs = ALPHAS.map((alpha) => all.map((color) => pixelOf(color, alpha)));
  pixels.plain = [pixelOf(colors.dim, 1), pixelOf(colors.looking, 1), pixelOf(colors.looking, 1)];
  pixels.gold = pixelOf(colors.gold, 1);
  pixels.sure = pixelOf(colors.bad, 1);
  pixels.possibly = pixelOf(colors.bad, POSSIBLY);
};

const hatch = (draw, color, width = 7) => {
  const tile = document.createElement('canvas');
  tile.width = tile.height = width;
  const tileCtx = tile.getContext('2d');
  tileCtx.strokeStyle = tileCtx.fillStyle = color;
  tileCtx.lineWidth = 1.3;
  draw(tileCtx, width);
  return ctx.createPattern(tile, 'repeat');
};
const lines =
  (...points) =>
  (tileCtx) => {
    tileCtx.beginPath();
    for (let i = 0; i < points.length; i += 4) {
      tileCtx.moveTo(points[i], points[i + 1]);
      tileCtx.lineTo(points[i + 2], points[i + 3]);
    }
    tileCtx.stroke();
  };
const dots = (tileCtx) => {
  tileCtx.fillRect(1, 1, 2, 2);
  tileCtx.fillRect(4.5, 4.5, 2, 2);
};
const full = (tileCtx, width) => {
  tileCtx.globalAlpha = 0.75;
  tileCtx.fillRect(0, 0, width, width);
};

export const readColors = () => {
  const style = getComputedStyle(document.documentElement);
  for (const name of NAMES) colors[name] = style.getPropertyValue(`--${name}`).trim();
  colors.epochs = [0, 1, 2, 3, 4, 5].map((i) => style.getPropertyValue(`--e${i}`).trim());
  size.font = getComputedStyle(document.body).fontFamily;
  colors.patterns = {
    cut: hatch(lines(-1, 8, 8, -1, -4, 4, 4, -4, 3, 11, 11, 3), colors.fault),
    down: hatch(full, colors.fault),
    paused: hatch(lines(2, 0, 2, 7), colors.fault),
    clock: hatch(dots, colors.fault),
    poor: hatch(lines(0, 3, 7, 3), colors.fault),
    other: hatch(lines(-1, -1, 8, 8), colors.fault),
    impaired: hatch(lines(2, 0, 2, 7), colors.ink),
  };
  readPixels();
};
export const epochColor = (epoch) => (epoch < 0 ? colors.looking : colors.epochs[epoch % 6]);
