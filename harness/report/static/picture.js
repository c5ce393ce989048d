/* A pixel buffer for painting thousands of thin bars at once.

   Bars that are at most THIN pixels wide are not drawn one by one. Each pixel column of a lane goes to the
   highest-ranked bar that covers it. The buffer's rows are one pixel high, and each is stretched to its bar's height
   when it is drawn. */
import { ctx, size } from './canvas.js';

const holder = document.createElement('canvas');
const holderCtx = holder.getContext('2d', { willReadFrequently: true });

/* `dots` has the pixels of all rows. `claims` has, for each pixel column, the index of the bar that owns it, or -1.
   `levels` has the fault level of each pixel in the LINES rows that show blocked links. */
export const picture = { dots: null, claims: null, levels: null };
export const LINES = 4;
let image = null;

export const layoutPicture = (rows) => {
  const { width } = size;
  holder.width = width;
  holder.height = rows;
  picture.claims = new Int32Array(width).fill(-1);
  picture.levels = new Uint8Array(LINES * width);
  image = new ImageData(width, rows);
  picture.dots = new Uint32Array(image.data.buffer);
};

/* Gives bar k the pixel columns from x0 to x1 that are free, or that belong to a bar of lower rank. */
export const claim = (ranks, k, x0, x1) => {
  const { claims } = picture;
  const from = Math.max(0, Math.floor(x0));
  const until = Math.min(size.width, Math.max(from + 1, Math.floor(x1)));
  for (let x = from; x < until; x++) if (claims[x] < 0 || ranks[k] > ranks[claims[x]]) claims[x] = k;
};

export const flushPicture = () => holderCtx.putImageData(image, 0, 0);
export const drawRow = (row, top, height) => ctx.drawImage(holder, 0, row, size.width, 1, 0, top, size.width, height);
