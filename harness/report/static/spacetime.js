/* Controls the time window of the space-time diagram: its initial position, its buttons, and following the timeline. */
import { lastAtMost } from './columns.js';
import { drawDiagram } from './diagram.js';
import { byId } from './elements.js';
import { plural, timestamp } from './formatting.js';
import { arrived, isRoutine, messages } from './messages.js';
import { run } from './run.js';
import { selection, view } from './view.js';

const FIRST = 60;
const SPAN_MAX = 4e6;
const FOLLOW_MS = 50;
const box = byId('st'); // null in a report without messages
const withRoutine = byId('st-routine');
let shown = null;
let following = null;

export const isShown = () => box !== null && shown !== null;

/* Pings and writes are left out, unless they never arrived. */
const isIncluded = (m) => withRoutine.checked || !isRoutine(m) || !arrived(m);

/* Returns a window that covers the last FIRST messages before `t`, and a short time after it. */
const around = (t) => {
  let from = t;
  let count = 0;
  for (let m = lastAtMost(messages.sent, t); m >= 0 && count < FIRST && t - messages.sent[m] < SPAN_MAX; m--) {
    if (!isIncluded(m)) continue;
    count++;
    from = messages.sent[m];
  }
  return [Math.max(0, from - 1e3), Math.min(run.end, t + Math.max(20e3, (t - from) * 0.25))];
};

/* Returns the window for a violation: its whole period, or the messages that led up to its instant. */
const ofViolation = ({ t, a, b }) => (a === null ? around(t) : [a - (b - a) * 0.02, b + (b - a) * 0.02]);

export const drawSpaceTime = () => {
  if (!isShown() || !run.rest || !run.lanes.length) return;
  const [from, until] = shown;
  const drawn = drawDiagram(box, from, until, isIncluded);
  const summary = `${plural(drawn.shown, 'message')} from ${timestamp(from)} to ${timestamp(drawn.last)}`;
  const lost = drawn.lost ? `; ${drawn.lost} never arrived` : '';
  const leftOut = drawn.leftOut ? ` ${drawn.leftOut} more, up to ${timestamp(until)}, are not shown.` : '';
  const routine = withRoutine.checked ? '' : ' Delivered pings and writes are hidden.';
  const how = 'Time runs down the page, not to scale. Hover over an arrow to read the message.';
  box.setAttribute('aria-label', `Space-time diagram of ${summary}`);
  byId('st-status').textContent = `${summary}${lost}.${leftOut}${routine} ${how}`;
};
const showSpaceTime = (from, until) => {
  clearTimeout(following);
  if (!box) return;
  shown = [Math.max(0, from), Math.min(run.end, until)];
  drawSpaceTime();
  const flag = box.querySelector('.violated line');
  box.scrollTop = flag ? flag.getAttribute('y1') - box.clientHeight * 0.7 : 0;
};
/* Shows the same time range as the timeline. */
export const showWindow = () => showSpaceTime(view.from, view.until);

/* Moves the diagram to a violation after a short delay, so that the timeline draws first and rapid moves are merged. */
export const followInSpaceTime = (violation) => {
  clearTimeout(following);
  following = setTimeout(() => showSpaceTime(...ofViolation(violation)), FOLLOW_MS);
};

const move = (share) => {
  const by = (shown[1] - shown[0]) * share;
  showSpaceTime(shown[0] + by, shown[1] + by);
};
const buttons = {
  earlier: () => move(-0.8),
  later: () => move(0.8),
  violation: () => showSpaceTime(...ofViolation(run.allViolations[Math.max(0, selection.violation - 1)])),
  window: showWindow,
};
/* Opens the diagram at the first violation, or else at the first leader or the start, and binds its buttons. */
export const initSpaceTime = () => {
  if (!box) return;
  const [violation] = run.violations;
  const [leadership] = run.leaderships;
  showSpaceTime(...(violation ? ofViolation(violation) : around(leadership ? leadership.a : Math.min(run.end, 1e6))));
  withRoutine.addEventListener('change', drawSpaceTime);
  document.querySelector('#spacetime .tools').addEventListener('click', (event) => {
    const name = event.target.dataset.st;
    if (name) buttons[name]();
  });
};
