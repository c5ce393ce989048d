/* The lane above the servers': who was the established leader when, when nobody was, and when the leader could not
   lead (it was paused, it had no quorum, or a healthy majority was without it). */
import { BAR, ROOM_MIN, ctx, drawIfFits, size } from './canvas.js';
import { colors, epochColor } from './colors.js';
import { duration } from './formatting.js';
import { run } from './run.js';
import { view, xOf } from './view.js';

/* Writes the first of several texts that fits. */
const drawFirstThatFits = (choices, y, color) =>
  choices.some(([text, x, room]) => drawIfFits(text, x, y, room, color, true));

const drawOutages = (top, extent) => {
  let last = -1;
  for (const [a, b] of run.outages) {
    const x0 = size.gutter + (a - view.from) * extent;
    const x1 = size.gutter + (b - view.from) * extent;
    if (x1 < size.gutter || x0 > size.width) continue;
    ctx.fillStyle = colors.empty;
    if (x1 - x0 < 5) {
      if (Math.floor(x0) === last) continue;
      last = Math.floor(x0);
      ctx.fillRect(last, top + BAR - 4, Math.max(x1 - last, 1), 4);
      continue;
    }
    ctx.strokeStyle = colors.empty;
    ctx.lineWidth = 1.2;
    ctx.setLineDash([4, 3]);
    ctx.strokeRect(x0 + 0.6, top + 0.6, x1 - x0 - 1.2, BAR - 1.2);
    ctx.setLineDash([]);
    // A leader that is cut off is drawn over the beginning, until it steps down.
    const stale = run.leaderships.find((r) => r.a < a && a < r.b);
    const start = Math.max(stale ? xOf(stale.b) : x0, size.gutter) + 5;
    const room = Math.min(x1, size.width) - start - 3;
    if (room < ROOM_MIN) continue;
    const long = duration(b - a);
    drawFirstThatFits(
      [
        [`no leader ${long}`, start, room],
        [long, start, room],
      ],
      top + BAR / 2 + 0.5,
      colors.empty,
    );
  }
};

/* Over a leadership, the times in which its leader could not lead. */
const drawImpaired = (r, y, height) => {
  for (const { a, b, why } of r.impaired) {
    const x0 = Math.max(xOf(a), size.gutter - 2);
    const x1 = Math.min(xOf(b), size.width + 2);
    if (x1 - x0 < 1) continue;
    ctx.globalAlpha = 0.7;
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0, y, x1 - x0, height);
    ctx.globalAlpha = 0.35;
    ctx.fillStyle = colors.patterns.impaired;
    ctx.fillRect(x0, y, x1 - x0, height);
    ctx.globalAlpha = 1;
    const { name } = run.hosts[r.h];
    ctx.font = `600 11px ${size.font}`;
    const reasons = why.join(', ');
    const text = [`epoch ${r.e} · ${name}, ${reasons}`, `${name}, ${reasons}`, `${name}, ${why[0]}`, why[0]].find(
      (choice) => ctx.measureText(choice).width + 18 < x1 - x0,
    );
    if (!text) continue;
    ctx.fillStyle = colors.sheet;
    ctx.fillRect(x0 + 4, y + height / 2 - 6, ctx.measureText(text).width + 8, 12);
    ctx.fillStyle = colors.ink;
    ctx.fillText(text, x0 + 8, y + height / 2 + 0.5);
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
    ctx.fillStyle = epochColor(r.e);
    ctx.fillRect(narrow ? pixel : x0, y, width, r.height < 1 ? height - 1 : height);
    if (r.shared) {
      ctx.strokeStyle = colors.bad;
      ctx.lineWidth = 2.5;
      ctx.strokeRect(x0 + 1, y + 1, Math.max(width - 2, 1), height - 2);
    } else if (width > 3) {
      ctx.fillStyle = colors.sheet;
      ctx.fillRect(x0 + width - 0.75, y, 0.75, height);
    }
    drawImpaired(r, y, height);
    if (width < ROOM_MIN) continue;
    const { name } = run.hosts[r.h];
    // As far as it leads: what it cannot is named there.
    const [first] = r.impaired;
    const room = first ? Math.max(0, Math.min(x1, xOf(first.a)) - x0) : width;
    const choices = [
      [`epoch ${r.e} · ${name}`, x0 + 6, room - 9],
      [`${r.e} ${name}`, x0 + 4, room - 6],
      [String(r.e), x0 + 3, room - 4],
    ];
    drawFirstThatFits(choices, y + height / 2 + 0.5, colors['on-epoch']);
  }
};
