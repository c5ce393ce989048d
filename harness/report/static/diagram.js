/* The space-time diagram, with a vertical line for each server and an arrow for each message.

   Time runs down the page, but not to scale: each instant gets as much height as its labels need, and idle time is
   compressed. A server's line is colored by its role, and is wide while it leads. The diagram is SVG, so that it prints
   well. */
import { ctx, size } from './canvas.js';
import { lastAtMost } from './columns.js';
import { svgElement } from './elements.js';
import { signOf } from './findings.js';
import { duration, lookUp, timestamp } from './formatting.js';
import {
  arrival, arrived, describeMessage, isRoutine, isVote, messageLabel, messages, messagesIn,
} from './messages.js';
import { DOWN, FOLLOWING, LOOKING, isEstablished, nameOfRole, phaseOf, roleOf, run } from './run.js';

const ARROWS_MAX = 220;
const STATES_MAX = 120;
const LINE = 13;
const GRID_MIN = 3 * LINE;
const HEADS = 30;
const LEFT = 64;
const COLUMN_MIN = 150;
const LABEL_GAP = 4;

/* Returns the horizontal layout: the total width, the distance between servers, and `at`, a server's x. */
const columnsIn = (boxWidth) => {
  const width = Math.max(boxWidth, COLUMN_MIN * (run.lanes.length + 1)) - 4;
  const step = (width - LEFT - 10) / run.lanes.length;
  return { width, step, at: (index) => LEFT + step * (index + 0.8) };
};

// ---- what there is to draw ----------------------------------------------------------------------------------------

/* Returns up to ARROWS_MAX messages in the window, the number left out, and the time at which the diagram ends. */
const messagesOf = (from, until, isIncluded) => {
  const all = messagesIn(from, until, isIncluded, Infinity);
  const chosen = all.slice(0, ARROWS_MAX);
  const leftOut = all.length - chosen.length;
  return { chosen, leftOut, last: leftOut ? messages.sent[chosen[chosen.length - 1]] : until };
};
/* Returns the events to mark on the servers' lines: visible state changes, and the starts and ends of faults. */
const marksOf = (from, last) => {
  const marks = [];
  for (const lane of run.lanes) {
    let count = 0;
    for (let k = lastAtMost(lane.t, from) + 1; k < lane.n && lane.t[k] <= last && count < STATES_MAX; k++) {
      // A transition that changes neither role, phase nor epoch is not worth a line here.
      if (k && lane.s[k] === lane.s[k - 1] && lane.e[k] === lane.e[k - 1]) continue;
      if (count && marks[marks.length - 1].t === lane.t[k]) {
        marks[marks.length - 1].k = k;
        continue;
      }
      count++;
      marks.push({ t: lane.t[k], lane, k });
    }
    for (const fault of lane.faults) {
      for (const [t, happens] of [
        [fault.t[1], 'begins'],
        [fault.t[3], 'ends'],
      ]) {
        if (t >= from && t <= last && t < run.end) marks.push({ t, lane, fault, happens });
      }
    }
  }
  return marks;
};
const describeState = (lane, k) => {
  const role = roleOf(lane.s[k]);
  if (role < LOOKING) return nameOfRole(role);
  const phase = ['election', 'discovery', 'sync'][phaseOf(lane.s[k])];
  const inPhase = role >= FOLLOWING && phase ? `, ${phase}` : '';
  return `${nameOfRole(role)}${inPhase}${lane.e[k] >= 0 ? `, ${run.words.epoch} ${lane.e[k]}` : ''}`;
};

// ---- labels that do not cover each other --------------------------------------------------------------------------

/* Places a label `aside` pixels from a server's line, or on the other side of the line if there is no room. */
const label = (t, line, aside, text, columns, { toLeft = false, bold = false, name = 'label' }) => {
  ctx.font = `${bold ? '600 ' : ''}10px ${size.font}`;
  const extent = ctx.measureText(text).width;
  const isLeft = toLeft ? line - aside - extent >= LEFT : line + aside + extent > columns.width;
  const x = isLeft ? line - aside : line + aside;
  return { t, x, text, isLeft, name, left: isLeft ? x - extent : x, right: isLeft ? x : x + extent, row: 0 };
};
/* Returns the message labels. Messages that a server sends at once, in one direction and with the same text, share a
   label. */
const messageLabels = (chosen, from, columns) => {
  const labels = new Map();
  for (const m of chosen) {
    if (isRoutine(m)) continue;
    const t = Math.max(from, messages.sent[m]);
    const toLeft = messages.target[m] < messages.source[m];
    const key = [messages.source[m], t, toLeft, messages.content[m]].join(' ');
    const line = columns.at(messages.source[m]);
    if (!labels.has(key)) labels.set(key, label(t, line, 11, messageLabel(m), columns, { toLeft }));
  }
  return [...labels.values()];
};
const markLabel = ({ t, lane, k, fault, happens }, columns) => {
  const text = fault ? `${fault.type} ${fault.id} ${happens}` : describeState(lane, k);
  const name = fault ? 'fault' : 'state';
  return label(t, columns.at(lane.index), 7, text, columns, { toLeft: true, bold: true, name });
};
/* Returns the times to mark for a violation: its instant, or else its start, its deadline and its end. */
const instantsOf = (v) => {
  const name = `${signOf(v)} ${v.n}`;
  if (v.a === null) return [{ v, t: v.t, text: `${name} ${v.guarantee}` }];
  return [
    { v, t: v.a, text: `${name} ${v.condition} from here on` },
    ...(v.hasDeadline ? [{ v, t: v.t, text: `${name} ${v.guarantee}: deadline passes` }] : []),
    { v, t: v.b, text: `${name} until here, ${v.length}` },
  ];
};
const classOf = (v) => (v.level === 'warning' ? 'violated warning' : 'violated');
const violationLabel = ({ v, t, text }, columns) =>
  label(t, LEFT, 0, text, columns, { bold: true, name: classOf(v) });

/* Puts each label in the lowest row above its instant in which it overlaps no other label. Returns the number of rows
   for each instant. */
const stackLabels = (labels) => {
  const rowsAt = new Map();
  for (const one of labels) {
    if (!rowsAt.has(one.t)) rowsAt.set(one.t, []);
    const rows = rowsAt.get(one.t);
    const isFree = (row) =>
      row.every((other) => one.left > other.right + LABEL_GAP || other.left > one.right + LABEL_GAP);
    const free = rows.findIndex(isFree);
    one.row = free < 0 ? rows.length : free;
    if (free < 0) rows.push([one]);
    else rows[free].push(one);
  }
  return new Map([...rowsAt].map(([t, rows]) => [t, rows.length]));
};

/* Returns the vertical scale. Each instant gets room for its labels, and longer idle times get logarithmically more
   room. */
const scaleOf = (instants, rowsAt) => {
  const times = [...new Set(instants)].sort((a, b) => a - b);
  const downs = [];
  let down = 0;
  times.forEach((t, k) => {
    const idle = k ? Math.min(40, 7 * Math.log1p((t - times[k - 1]) / 1000)) : 0;
    down += Math.max((rowsAt.get(t) || 0) * LINE, 3, idle);
    downs.push(down);
  });
  const at = (t) => {
    const k = lastAtMost(times, t);
    if (k < 0) return downs[0];
    if (k + 1 >= times.length || times[k] === t) return downs[k];
    return downs[k] + ((downs[k + 1] - downs[k]) * (t - times[k])) / (times[k + 1] - times[k]);
  };
  return { at, times, downs, bottom: down + 24 };
};

// ---- drawing ------------------------------------------------------------------------------------------------------

const drawGrid = ({ times, downs }, width) => {
  const grid = svgElement('g', {});
  let above = -Infinity;
  times.forEach((t, k) => {
    const y = downs[k];
    if (y - above <= GRID_MIN) return;
    above = y;
    grid.append(
      svgElement('line', { class: 'grid', x1: LEFT - 6, x2: width, y1: y, y2: y }),
      svgElement('text', { class: 'when', x: LEFT - 10, y: y + 3.5 }, timestamp(t, 1e3)),
    );
  });
  return grid;
};
const drawLifeline = (lane, x, from, last, scale) => {
  const life = svgElement('g', {});
  for (let k = Math.max(0, lastAtMost(lane.t, from)); k < lane.n && lane.t[k] <= last; k++) {
    const y0 = scale.at(Math.max(from, lane.t[k]));
    const y1 = scale.at(k + 1 < lane.n ? Math.min(last, lane.t[k + 1]) : last);
    if (y1 <= y0) continue;
    const role = roleOf(lane.s[k]);
    if (role === DOWN) {
      life.append(svgElement('line', { class: 'gone', x1: x, x2: x, y1: y0, y2: y1 }));
      continue;
    }
    const leads = isEstablished(lane.s[k]);
    const half = leads ? 5 : role >= FOLLOWING ? 3 : 1.5;
    const name = `life${leads ? ' leads' : role >= FOLLOWING ? ' follows' : ''}`;
    life.append(svgElement('rect', { class: name, x: x - half, y: y0, width: 2 * half, height: y1 - y0 }));
  }
  return life;
};
const headOf = (x0, y0, x1, y1, open) => {
  const turn = Math.atan2(y1 - y0, x1 - x0);
  const corner = (side) =>
    `${(x1 - 7 * Math.cos(turn + side)).toFixed(1)} ${(y1 - 7 * Math.sin(turn + side)).toFixed(1)}`;
  return svgElement('path', { class: 'head', d: `M${corner(0.35)}L${x1} ${y1}L${corner(-0.35)}${open ? '' : 'Z'}` });
};
const drawArrow = (m, from, last, columns, scale) => {
  const right = messages.target[m] > messages.source[m];
  const side = right ? 1 : -1;
  const a = columns.at(messages.source[m]);
  const whole = arrived(m) && arrival(m) <= last;
  const x0 = a + 6 * side;
  const y0 = scale.at(Math.max(from, messages.sent[m]));
  const x1 = whole ? columns.at(messages.target[m]) - 6 * side : a + side * Math.min(74, columns.step * 0.5);
  const y1 = whole ? scale.at(arrival(m)) : y0 + 9;
  const kind = isRoutine(m) ? 'routine' : isVote(m) ? 'vote' : 'packet';
  const arrow = svgElement('g', { class: `message ${kind}${arrived(m) ? '' : ' lost'}` });
  const fate = arrived(m) ? `arrived ${duration(messages.took[m])} later` : 'never arrived';
  arrow.append(
    svgElement('title', {}, `${describeMessage(m)}. Sent at ${timestamp(messages.sent[m], 1)}, ${fate}`),
    svgElement('line', { x1: x0, y1: y0, x2: x1, y2: y1 }),
    arrived(m)
      ? headOf(x0, y0, x1, y1, isVote(m))
      : svgElement('path', { class: 'cross', d: `M${x1 - 3.5} ${y1 - 3.5}l7 7m-7 0l7 -7` }),
  );
  return arrow;
};
const drawMark = ({ t, lane, k, fault, happens }, columns, scale) => {
  const x = columns.at(lane.index);
  const y = scale.at(t);
  const leads = !fault && isEstablished(lane.s[k]);
  const mark = svgElement('g', { class: `mark${fault ? ' fault' : leads ? ' leads' : ''}` });
  const text = fault
    ? `${fault.description}: ${happens} at ${timestamp(t, 1)}`
    : `${lane.host.name} at ${timestamp(t, 1)}, op ${lane.i[k]}: ${lookUp(run.rest.texts, lane.w[k])}`;
  mark.append(
    svgElement('title', {}, text),
    fault
      ? svgElement('rect', { x: x - 4, y: y - 4, width: 8, height: 8 })
      : svgElement('circle', { cx: x, cy: y, r: 4 }),
  );
  return mark;
};
const drawViolation = ({ v, t }, width, scale) => {
  const y = scale.at(t);
  const mark = svgElement('g', { class: t === v.t ? classOf(v) : `${classOf(v)} edge` });
  mark.append(svgElement('title', {}, v.message), svgElement('line', { x1: LEFT - 6, x2: width, y1: y, y2: y }));
  return mark;
};
const drawLabel = ({ t, x, text, isLeft, name, row }, scale) =>
  svgElement(
    'text',
    {
      class: `caption ${name}`,
      x,
      y: scale.at(t) - 3.5 - row * LINE,
      'text-anchor': isLeft ? 'end' : 'start',
    },
    text,
  );

/* Draws the window into `box`, with the messages that pass the filter. Returns how many messages are drawn (`shown`),
   how many of those never arrived (`lost`), how many are omitted (`leftOut`), and the diagram's end time (`last`). */
export const drawDiagram = (box, from, until, isIncluded) => {
  const { chosen, leftOut, last } = messagesOf(from, until, isIncluded);
  const columns = columnsIn(box.clientWidth || 0);
  const marks = marksOf(from, last);
  const violations = run.violations.flatMap(instantsOf).filter(({ t }) => t >= from && t <= last);
  const labels = [
    ...messageLabels(chosen, from, columns),
    ...marks.map((mark) => markLabel(mark, columns)),
    ...violations.map((v) => violationLabel(v, columns)),
  ];
  const starts = chosen.map((m) => Math.max(from, messages.sent[m]));
  const ends = chosen.filter((m) => arrived(m) && arrival(m) <= last).map(arrival);
  const instants = [from, last, ...starts, ...ends, ...marks.map(({ t }) => t), ...violations.map(({ t }) => t)];
  const scale = scaleOf(instants, stackLabels(labels));

  const { width } = columns;
  const svgOf = (height, name) => svgElement('svg', { class: name, viewBox: `0 0 ${width} ${height}`, width, height });
  const heads = svgOf(HEADS, 'heads');
  const svg = svgOf(scale.bottom, 'body');
  svg.append(drawGrid(scale, width));
  for (const lane of run.lanes) {
    const x = columns.at(lane.index);
    heads.append(svgElement('text', { class: 'host', x, y: HEADS - 10 }, lane.host.name));
    svg.append(drawLifeline(lane, x, from, last, scale));
  }
  svg.append(...chosen.map((m) => drawArrow(m, from, last, columns, scale)));
  svg.append(...marks.map((mark) => drawMark(mark, columns, scale)));
  svg.append(...violations.map((v) => drawViolation(v, width, scale)));
  svg.append(...labels.map((one) => drawLabel(one, scale)));
  box.replaceChildren(heads, svg);
  return { shown: chosen.length, lost: chosen.filter((m) => !arrived(m)).length, leftOut, last };
};
