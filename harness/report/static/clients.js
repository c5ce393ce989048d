/* Draws the client plots below the lanes, on the same time axis: request latency, and responses per second by outcome.
   report/clients.py describes the columns. */
import { ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { lastAtMost, sum } from './columns.js';
import { duration } from './formatting.js';
import { run } from './run.js';
import { view, xOf } from './view.js';

/* The heights of the legend, the latency plot, the gap, and the throughput plot. */
const KEY = 16;
const LATENCY = 60;
const BETWEEN = 18;
const THROUGHPUT = 40;
/* A throughput bar is at least BAR_MIN pixels wide. If there is room, it averages at least REQUESTS_MIN requests. */
const BAR_MIN = 5;
const REQUESTS_MIN = 4;

/* The marker shapes, which distinguish the series without relying on color. */
const dot = (x, y, width, height) => ctx.fillRect(x, y, width, height); // a path of thousands is slow to fill
const box = (x, y, width, height) => ctx.rect(x - 1, y - 1, width + 2, height + 2);
const cross = (x, y, width, height) => {
  ctx.moveTo(x - 1.5, y - 1.5);
  ctx.lineTo(x + width + 1.5, y + height + 1.5);
  ctx.moveTo(x + width + 1.5, y - 1.5);
  ctx.lineTo(x - 1.5, y + height + 1.5);
};
/* The series, in the same order as in report/clients.py. */
const SERIES = [
  { name: 'write ok', color: 'good', shape: dot },
  { name: 'read ok', color: 'looking', shape: dot },
  { name: 'unknown', color: 'fault', shape: box },
  { name: 'failed', color: 'bad', shape: cross },
  { name: 'custom ok', color: 'link', shape: dot }, // only in a run with custom operations
];
const MARK = 2.5;
const RATE = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 });
/* If a series has more successes than this, they are drawn paler, so that failures stand out. */
const CROWDED = 2000;

let plots = null;
let top = 0;
const latencyTop = () => top + KEY;
const throughputTop = () => latencyTop() + LATENCY + BETWEEN;
let rateMax = 1;

/* Returns the merged periods in which any fault may have been active. */
const faultedSpans = () => {
  const spans = [];
  for (const { t } of [...run.faults].sort((one, other) => one.t[0] - other.t[0])) {
    const last = spans.at(-1);
    if (last && t[0] <= last[1]) last[1] = Math.max(last[1], t[3]);
    else spans.push([t[0], t[3]]);
  }
  return spans;
};

/* Decodes the client columns, and picks the range of the latency axis in powers of ten. */
const read = ({ latency, throughput, bins_per_decade: perDecade, without_write: withoutWrite }) => {
  const series = latency.map((s) => ({ bin: s.bin_us, bins: sum(s.bins), low: sum(s.low), high: sum(s.high) }));
  const extreme = (pick, name, start) => series.reduce((a, s) => s[name].reduce((b, c) => pick(b, c), a), start);
  const high = Math.ceil((extreme(Math.max, 'high', 0) + 1) / perDecade);
  const low = Math.min(high - 2, Math.floor(extreme(Math.min, 'low', Infinity) / perDecade));
  const [bins, kinds, counts] = [throughput.bins, throughput.series, throughput.counts].map(sum);
  const bin = throughput.bin_us;
  const between = ((bins.at(-1) - bins[0] + 1) * bin) / counts.reduce((a, b) => a + b);
  const answers = { bin, bins, kinds, counts, between };
  return { series, perDecade, low, high, withoutWrite, answers, faulted: faultedSpans() };
};

/* Places the plots at `y`, and returns their bottom edge. */
export const layoutClients = (y) => {
  top = y;
  if (run.clients) plots ||= read(run.clients);
  return plots ? throughputTop() + THROUGHPUT + 6 : y;
};

/* Starts the path for a series's markers. Call `ctx.stroke` to finish it. */
const beginMarks = ({ color }) => {
  ctx.fillStyle = ctx.strokeStyle = colors[color];
  ctx.lineWidth = 1.2;
  ctx.beginPath();
};
const drawRule = (y, color = colors.line) => {
  ctx.fillStyle = color;
  ctx.fillRect(size.gutter, Math.round(y), size.width - size.gutter, 1);
};
const drawKey = () => {
  ctx.font = `11px ${size.font}`;
  let x = size.gutter + 10;
  SERIES.slice(0, plots.series.length).forEach((series, i) => {
    if (!plots.series[i].bins.length) return;
    beginMarks(series);
    series.shape(x, top + 4, 4, 4);
    ctx.stroke();
    ctx.fillStyle = colors.dim;
    ctx.fillText(series.name, x + 10, top + 6.5);
    x += ctx.measureText(series.name).width + 24;
  });
};

/* Returns the y coordinate for a latency, given as the base-10 logarithm of microseconds. */
const yOfLatency = (decades) => latencyTop() + (LATENCY * (plots.high - decades)) / (plots.high - plots.low);
const drawLatencies = (i) => {
  const { bin, bins, low, high } = plots.series[i];
  const width = Math.max(MARK, xOf(bin) - xOf(0));
  const shape = width > 2 * MARK && SERIES[i].shape === cross ? box : SERIES[i].shape;
  const gap = shape === dot ? width + 1 : 0;
  const drawRun = ({ k, first, last }) => {
    const y = yOfLatency((high[k] + 0.5) / plots.perDecade);
    shape(first, y - MARK / 2, last - first + width, yOfLatency((low[k] + 0.5) / plots.perDecade) - y + MARK);
  };
  // The latest series of markers at each level. Touching dots are merged, and hidden markers are skipped.
  const runs = new Map();
  beginMarks(SERIES[i]);
  ctx.globalAlpha = shape === dot && bins.length > CROWDED ? 0.5 : 1;
  const [origin, step] = [xOf(bin / 2) - width / 2, xOf(bin) - xOf(0)];
  for (let k = lastAtMost(bins, view.from / bin - 1) + 1; k < bins.length && bins[k] * bin <= view.until; k++) {
    const x = origin + bins[k] * step;
    const level = low[k] * 256 + high[k];
    const latest = runs.get(level);
    if (latest && x - latest.last <= gap) latest.last = x;
    else if (!latest || x - latest.last >= MARK) {
      if (latest) drawRun(latest);
      runs.set(level, { k, first: x, last: x });
    }
  }
  runs.forEach(drawRun);
  ctx.stroke();
  ctx.globalAlpha = 1;
};

/* Returns the visible throughput bars, each as [bar number, counts by series], and the bar width in microseconds. */
const barsInView = () => {
  const { bin, bins, kinds, counts, between } = plots.answers;
  const span = view.until - view.from;
  const wanted = Math.max((BAR_MIN * span) / (size.width - size.gutter), Math.min(REQUESTS_MIN * between, span / 30));
  const per = 2 ** Math.max(0, Math.ceil(Math.log2(wanted / bin)));
  const last = Math.floor(view.until / bin / per);
  const bars = [];
  for (let k = lastAtMost(bins, Math.floor(view.from / bin / per) * per - 1) + 1; k < bins.length; k++) {
    const number = Math.floor(bins[k] / per);
    if (number > last) break;
    if (bars.at(-1)?.[0] !== number) bars.push([number, SERIES.map(() => 0)]);
    bars.at(-1)[1][kinds[k]] += counts[k];
  }
  return [bars, per * bin];
};
const roundUp = (rate) => {
  const power = 10 ** Math.floor(Math.log10(rate));
  return power * [1, 1.5, 2, 3, 5, 10].find((step) => step * power >= rate);
};
const total = (counts) => counts.reduce((a, b) => a + b);
const drawThroughput = () => {
  const [bars, step] = barsInView();
  const peak = bars.reduce((most, [, counts]) => Math.max(most, total(counts)), 1);
  rateMax = roundUp((peak * 1e6) / step);
  const scale = (THROUGHPUT * 1e6) / step / rateMax;
  const width = xOf(step) - xOf(0) - 1;
  const tops = bars.map(() => throughputTop() + THROUGHPUT);
  for (const i of [0, 4, 2, 3, 1]) {
    ctx.fillStyle = colors[SERIES[i].color];
    ctx.globalAlpha = i === 1 ? 0.45 : 1;
    bars.forEach(([number, counts], k) => {
      const height = counts[i] && Math.max(1, counts[i] * scale);
      if (height) ctx.fillRect(xOf(number * step), (tops[k] -= height), width, height);
    });
  }
  ctx.globalAlpha = 1;
};

/* Draws a bracket above the bars for the longest period without an acknowledged write. */
const drawWithoutWrite = () => {
  if (!plots.withoutWrite) return;
  const [since, until] = plots.withoutWrite;
  const [x0, x1] = [Math.max(xOf(since), size.gutter), Math.min(xOf(until), size.width)];
  if (x1 - x0 < 6) return;
  const y = throughputTop();
  ctx.fillStyle = colors.ink;
  ctx.fillRect(x0, y, x1 - x0, 1);
  for (const x of [xOf(since), xOf(until) - 1]) ctx.fillRect(x, y - 2, 1, 6);
  const length = duration(until - since);
  const texts = [`no write acknowledged for ${length}`, `no write for ${length}`, length];
  drawLabel(texts, x0 + 3, y - 5, x1 - x0, colors.ink);
};

const shadeFaults = () => {
  ctx.fillStyle = colors.fault;
  ctx.globalAlpha = 0.09;
  for (const [since, until] of plots.faulted) {
    if (until < view.from || since > view.until) continue;
    const x = Math.max(xOf(since), size.gutter);
    const width = Math.min(xOf(until), size.width) - x;
    if (width < 0.5) continue; // too faint to see
    ctx.fillRect(x, latencyTop(), width, LATENCY);
    ctx.fillRect(x, throughputTop(), width, THROUGHPUT);
  }
  ctx.globalAlpha = 1;
};

export const drawClients = () => {
  if (!plots) return;
  shadeFaults();
  for (let decade = plots.low; decade <= plots.high; decade++) drawRule(yOfLatency(decade));
  drawRule(throughputTop());
  for (const y of [latencyTop() + LATENCY, throughputTop() + THROUGHPUT]) drawRule(y, colors.looking);
  drawKey();
  for (const i of [1, 0, 4, 2, 3]) if (plots.series[i]) drawLatencies(i);
  drawThroughput();
  drawWithoutWrite();
};

const latencyLabel = (decade) => {
  const unit = Math.max(0, Math.min(2, Math.floor(decade / 3)));
  return `${10 ** (decade - 3 * unit)} ${['µs', 'ms', 's'][unit]}`;
};

/* Draws the plots' names and axis labels in the left column. */
export const drawClientsGutter = () => {
  if (!plots) return;
  const right = size.gutter - 5;
  ctx.fillStyle = colors.dim;
  ctx.font = `11px ${size.font}`;
  const left = size.gutter > 70 ? 12 : 4;
  ctx.fillText('latency', left, top + 4);
  ctx.fillText('requests', left, throughputTop() + THROUGHPUT / 2 + 2);
  ctx.font = `10px ${size.font}`;
  ctx.textAlign = 'right';
  const every = Math.ceil((11 * (plots.high - plots.low)) / LATENCY);
  for (let decade = plots.high; decade >= plots.low; decade -= every) {
    ctx.fillText(latencyLabel(decade), right, yOfLatency(decade));
  }
  ctx.fillText(`${RATE.format(rateMax)}/s`, right, throughputTop() + 2);
  ctx.fillText('0', right, throughputTop() + THROUGHPUT);
  ctx.textAlign = 'left';
};
