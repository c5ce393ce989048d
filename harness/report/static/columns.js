/* Unpacks, decodes and searches the delta-encoded columns that report/columns.py writes. */
import { byId } from './elements.js';

/* Resolves to the decompressed data of one part. This removes the part's element, so each part can be read only
   once. */
export const unpack = (part) => {
  const holder = byId(`packed-${part}`);
  const packed = atob(holder.textContent);
  const bytes = new Uint8Array(packed.length);
  for (let i = 0; i < packed.length; i++) bytes[i] = packed.charCodeAt(i);
  holder.remove();
  const inflate = new DecompressionStream('deflate');
  const into = inflate.writable.getWriter();
  into.write(bytes);
  into.close();
  return new Response(inflate.readable).json();
};

/* Decodes a delta-encoded column into an array of numbers. It accepts the plain form and the sparse form. */
export const sum = (column) => {
  const sparse = !Array.isArray(column);
  const differences = sparse ? column.d : column;
  const out = new Float64Array(sparse ? column.n : differences.length);
  let value = 0;
  if (!sparse) {
    for (let i = 0; i < differences.length; i++) out[i] = value += differences[i];
    return out;
  }
  let index = 0;
  for (let i = 0; i < differences.length; i += 2) {
    out.fill(value, index, (index += differences[i]));
    value += differences[i + 1];
  }
  return out.fill(value, index);
};

/* Returns the last index in a sorted column whose value is at most x, or -1. */
export const lastAtMost = (column, x) => {
  let low = 0;
  let high = column.length;
  while (low < high) {
    const mid = (low + high) >> 1;
    if (column[mid] <= x) low = mid + 1;
    else high = mid;
  }
  return low - 1;
};

/* Returns the first index from k on whose time is at least t. It searches outward from k, because the result is usually
   near. */
export const firstFrom = (times, k, t) => {
  const n = times.length;
  let far = 1;
  while (k + far <= n && times[k + far - 1] < t) far *= 2;
  let low = k + (far >> 1);
  let high = Math.min(n, k + far - 1);
  while (low < high) {
    const mid = (low + high) >> 1;
    if (times[mid] < t) low = mid + 1;
    else high = mid;
  }
  return low;
};

/* Builds a segment tree over `ranks`. Entries n and above are the items themselves, and each entry below n is the
   higher-ranked of its two children. `highest` uses it to find the maximum of any range in logarithmic time. */
export const peaksOf = (ranks) => {
  const n = ranks.length;
  const peaks = new Int32Array(2 * n);
  for (let i = 0; i < n; i++) peaks[n + i] = i;
  for (let i = n - 1; i > 0; i--) {
    const a = peaks[2 * i];
    const b = peaks[2 * i + 1];
    peaks[i] = ranks[b] > ranks[a] ? b : a;
  }
  return peaks;
};

/* Returns the index of the highest-ranked item from a up to, but excluding, b. */
export const highest = ({ ranks, peaks, n }, a, b) => {
  let best = a;
  for (let i = a + n, j = b + n; i < j; i >>= 1, j >>= 1) {
    if (i & 1) {
      const peak = peaks[i++];
      if (ranks[peak] > ranks[best]) best = peak;
    }
    if (j & 1) {
      const peak = peaks[--j];
      if (ranks[peak] > ranks[best]) best = peak;
    }
  }
  return best;
};

/* Sets each item's `row` to the first row that is free when the item begins. Returns the number of rows. */
export const stacked = (items, from, until, rowsMax) => {
  const ends = [];
  for (const item of items) {
    let row = ends.findIndex((end) => end <= from(item));
    if (row < 0) row = Math.min(ends.length, rowsMax - 1);
    ends[row] = Math.max(ends[row] || 0, until(item));
    item.row = row;
  }
  return Math.max(ends.length, 1);
};
