/* Draws messages as arrows between the lanes, once the view is zoomed in far enough (SPAN_MAX) for arrows to slant.

   All messages are drawn if there are few. Otherwise pings and writes are left out. If there are still too many, none
   are drawn, and the status line says how to see them. A vote is dashed with an open head, other election messages are
   solid with a filled head, and routine messages are thin. A message that never arrived ends halfway, in a cross. */
import { BAR, canvas, ctx, size } from './canvas.js';
import { colors } from './colors.js';
import { plural } from './formatting.js';
import { used } from './legend.js';
import { arrival, arrived, isRoutine, isVote, messageLabel, messages, messagesIn } from './messages.js';
import { run } from './run.js';
import { view, xOf } from './view.js';

const ARROWS_MAX = 500;
const LABELS_MAX = 45;
const SPAN_MAX = 4e6;
let shown = [];

/* Returns the start and end coordinates of message m's arrow. */
const endsOf = (m) => {
  const source = run.lanes[messages.source[m]].y + BAR / 2;
  const target = run.lanes[messages.target[m]].y + BAR / 2;
  const half = target < source ? -BAR / 2 : BAR / 2;
  const x0 = xOf(messages.sent[m]);
  const y0 = source + half;
  const y1 = target - half;
  if (arrived(m)) return { x0, y0, x1: xOf(arrival(m)), y1 };
  return { x0, y0, x1: x0 + 14, y1: y0 + (y1 - y0) * 0.45 };
};

/* Returns the messages to draw, and a note about the omitted ones for the status line. */
const choose = () => {
  if (view.until - view.from > SPAN_MAX) return [[], '; zoom in to see messages between servers'];
  const all = messagesIn(view.from, view.until, () => true, ARROWS_MAX);
  if (all) return [all, ''];
  const few = messagesIn(view.from, view.until, (m) => !isRoutine(m), ARROWS_MAX);
  if (few && few.length) return [few, `; ${plural(few.length, 'message')}; zoom in to see pings and writes too`];
  return [[], '; zoom in to see messages between servers'];
};

const drawHead = (x0, y0, x1, y1, open) => {
  const turn = Math.atan2(y1 - y0, x1 - x0);
  const corner = (side) => [x1 - 7 * Math.cos(turn + side), y1 - 7 * Math.sin(turn + side)];
  ctx.beginPath();
  ctx.moveTo(...corner(0.4));
  ctx.lineTo(x1, y1);
  ctx.lineTo(...corner(-0.4));
  if (open) ctx.stroke();
  else ctx.fill();
};
const drawCross = (x, y) => {
  ctx.beginPath();
  ctx.moveTo(x - 3, y - 3);
  ctx.lineTo(x + 3, y + 3);
  ctx.moveTo(x - 3, y + 3);
  ctx.lineTo(x + 3, y - 3);
  ctx.stroke();
};
const drawArrow = (m, { x0, y0, x1, y1 }) => {
  const plain = isRoutine(m);
  const vote = isVote(m);
  used.add(!arrived(m) ? 'lost' : plain ? 'routine' : vote ? 'vote' : 'packet');
  ctx.strokeStyle = ctx.fillStyle = arrived(m) ? (plain ? colors.dim : colors.ink) : colors.bad;
  ctx.globalAlpha = plain ? 0.5 : 0.85;
  ctx.lineWidth = plain ? 0.8 : 1.3;
  ctx.setLineDash(vote ? [4, 3] : []);
  ctx.beginPath();
  ctx.moveTo(x0, y0);
  ctx.lineTo(x1, y1);
  ctx.stroke();
  ctx.setLineDash([]);
  if (arrived(m)) drawHead(x0, y0, x1, y1, vote);
  else drawCross(x1, y1);
};
/* Draws a message's label on a pale background, and returns the x at which the next label may start. */
const drawLabel = (text, x, y) => {
  const extent = ctx.measureText(text).width;
  ctx.fillStyle = colors.sheet;
  ctx.globalAlpha = 0.85;
  ctx.fillRect(x + 4, y - 6, extent + 4, 12);
  ctx.globalAlpha = 1;
  ctx.fillStyle = colors.ink;
  ctx.fillText(text, x + 6, y);
  return x + extent + 10;
};

/* Draws the arrows, and returns the note about omitted messages. */
export const drawArrows = () => {
  shown = [];
  if (!messages.sent.length) return '';
  const [arrows, note] = choose();
  shown = arrows;
  canvas.dataset.messages = arrows.length;
  ctx.save();
  ctx.beginPath();
  ctx.rect(size.gutter, 0, size.width - size.gutter, size.height);
  ctx.clip();
  // The end of the last label in each row. A label that would overlap it appears only in the tooltip.
  const labels = arrows.length <= LABELS_MAX ? new Map() : null;
  for (const m of arrows) {
    const ends = endsOf(m);
    drawArrow(m, ends);
    const down = ends.y1 > ends.y0;
    const row = `${messages.source[m]} ${down}`;
    if (!labels || isRoutine(m) || ends.x0 <= Math.max(size.gutter, labels.get(row) || 0)) continue;
    ctx.font = `10px ${size.font}`;
    labels.set(row, drawLabel(messageLabel(m), ends.x0, ends.y0 + (down ? 9 : -8)));
  }
  ctx.restore();
  ctx.globalAlpha = 1;
  return note;
};

/* Returns the index of the message whose arrow is within 5 pixels of this point, or -1. */
export const arrowAt = (x, y) => {
  let nearest = -1;
  let least = 5;
  for (const m of shown) {
    const { x0, y0, x1, y1 } = endsOf(m);
    const dx = x1 - x0;
    const dy = y1 - y0;
    const along = Math.max(0, Math.min(1, ((x - x0) * dx + (y - y0) * dy) / (dx * dx + dy * dy || 1)));
    const away = Math.hypot(x - x0 - along * dx, y - y0 - along * dy);
    if (away >= least) continue;
    least = away;
    nearest = m;
  }
  return nearest;
};
