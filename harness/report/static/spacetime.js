/* The window of the space-time diagram: where it begins, its buttons, and how it follows the timeline. */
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

/* The window that ends with FIRST messages before `t`, and goes on a little after it. */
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

/* The window of a violation: its whole span, or what led to its instant. */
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
/* The timeline's window. */
export const showWindow = () => showSpaceTime(view.from, view.until);

/* The diagram follows the timeline to a violation: after the frame in which the timeline itself moves there, and once
   for many. */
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
/* Where to begin: at the first violation; or where the first leader was established; or at the start. */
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
