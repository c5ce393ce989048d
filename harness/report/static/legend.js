/* The legend of the timeline: the template has every entry, and this shows those that occur in the run. */
import { DOWN, FOLLOWING, LEADING, LOOKING, OBSERVING, roleOf, run } from './run.js';

const hasRole = (...roles) => run.lanes.some((lane) => lane.s.some((state) => roles.includes(roleOf(state))));
const OCCURS = {
  leader: () => hasRole(LEADING),
  follower: () => hasRole(FOLLOWING, OBSERVING),
  looking: () => hasRole(LOOKING),
  down: () => hasRole(DOWN),
  impaired: () => run.leaderships.some((r) => r.impaired.length) || run.faults.some((f) => f.style === 'paused'),
  fault: () => run.faults.some((fault) => !fault.blamed),
  blamed: () => run.faults.some((fault) => fault.blamed),
  blocked: () => run.lanes.some((lane) => lane.blocked.length),
  violation: () => run.violations.length > 0,
  shared: () => run.sharedEpochs.size > 0,
};

export const showLegend = () => {
  for (const entry of document.querySelectorAll('#legend [data-entry]')) entry.hidden = !OCCURS[entry.dataset.entry]();
};
