/* The lane above the servers': who was the established leader when, when nobody was, and when the leader could not
   lead (it was paused, it had no quorum, or a healthy majority was without it). */
import { BAR, ROOM_MIN, ctx, drawLabel, size, widthOf } from './canvas.js';
import { colors } from './colors.js';
import { duration } from './formatting.js';
import { run } from './run.js';
import { view, xOf } from './view.js';

const drawOutages = (top, extent) => {
  for (const [a, b] of run.outages) {
    const x0 = size.gutter + (a - view.from) * extent;
    const x1 = size.gutter + (b - view.from) * extent;
    if (x1 < size.gutter || x0 > size.width || x1 - x0 < 0.5) continue;
    ctx.fillStyle = colors.leaderless;
    ctx.fillRect(x0, top, x1 - x0, BAR);
    if (x1 - x0 < 30) continue;
    // A leader that is cut off is drawn over the beginning, until it steps down.
    const stale = run.leaderships.find((r) => r.a <= a && a < r.b);
    const start = Math.max(stale ? xOf(stale.b) : x0, size.gutter) + 5;
    const texts = [`no ${run.words.leader} for ${duration(b - a)}`, duration(b - a)];
    drawLabel(texts, start, top + BAR / 2 + 0.5, Math.min(x1, size.width) - start - 3, colors.ink);
  }
};

const titleOf = (r) => `${run.hosts[r.h].name} · ${run.words.epoch} ${r.e}`;

/* Over a leadership, the times in which its leader could not lead. */
const drawImpaired = (r, y, height) => {
  for (const { a, b, why } of r.impaired) {
    const x0 = Math.max(xOf(a), size.gutter - 2);
    const x1 = Math.min(xOf(b), size.width + 2);
    if (x1 - x0 < 1) continue;
    ctx.globalAlpha = 0.35;
    ctx.fillStyle = colors.stripes;
    ctx.fillRect(x0, y, x1 - x0, height);
    ctx.globalAlpha = 1;
    if (x1 - x0 < 30) continue;
    const { name } = run.hosts[r.h];
    const reasons = why.join(', ');
    const texts = [`${titleOf(r)}, ${reasons}`, `${name}, ${reasons}`, `${name}, ${why[0]}`, why[0]];
    const text = texts.find((choice) => widthOf(choice) + 18 < x1 - x0);
    if (!text) continue;
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0 + 4, y + height / 2 - 6, widthOf(text) + 8, 12);
    drawLabel([text], x0 + 8, y + height / 2 + 0.5, x1 - x0, colors.ink);
  }
};

export const drawLeaderships = (top) => {
  const extent = (size.width - size.gutter) / (view.until - view.from);
  drawOutages(top, extent);
  const pixels = [-1, -1];
  for (const r of run.leaderships) {
    const x0 = Math.max(size.gutter + (r.a - view.from) * extent, size.gutter - 2);
    const x1 = Math.min(size.gutter + (r.b - view.from) * extent, size.width + 2);
    if (x1 < size.gutter || x0 > size.width) continue;
    const narrow = x1 - x0 < 1;
    const pixel = Math.floor(x0);
    if (narrow && pixel === pixels[r.row] && !r.shared) continue;
    pixels[r.row] = pixel;
    const height = BAR * r.height;
    const y = top + r.row * height;
    const width = Math.max(x1 - x0, 1);
    ctx.fillStyle = r.shared ? colors.bad : colors.leader;
    ctx.fillRect(narrow ? pixel : x0, y, width > 3 ? width - 1 : width, r.height < 1 ? height - 0.5 : height);
    drawImpaired(r, y, height);
    if (width < ROOM_MIN) continue;
    // As far as it leads: what it cannot is named there.
    const first = r.impaired.find(({ b }) => b > view.from);
    const room = first ? Math.max(0, Math.min(x1, xOf(first.a)) - x0) : width;
    drawLabel([titleOf(r), run.hosts[r.h].name], x0 + 5, y + height / 2 + 0.5, room - 8, colors.sheet, true);
  }
};
