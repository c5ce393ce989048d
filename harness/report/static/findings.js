/* How a finding is named and colored. A finding is a violation or a warning, which have a number `n`, or something that
   is only noted, such as an accepted warning. `violation_data` in report/violations.py lists its fields. */
import { colors } from './colors.js';

/* The harms that have a row of their own on the timeline, with the words that a reader may search for. */
export const HARMS = {
  lost: { row: 'lost writes', words: 'lost writes, data loss' },
  split: { row: 'split brain', words: 'split brain, split-brain, two leaders, two primaries, overlap' },
};

export const signOf = ({ level }) => ({ failure: '✕', warning: '▲' })[level] ?? '○';
/* Returns a name such as "warning 2" or "accepted warning". */
export const nameOf = ({ noun, n }) => (n === null ? noun : `${noun} ${n}`);

/* Returns the colors for a finding: `fill` for a solid shape, and `text` for a label on that shape. */
export const colorsOf = ({ level }) => {
  if (level === 'failure') return { fill: colors.bad, text: colors.sheet };
  if (level === 'warning') return { fill: colors.amber, text: colors['on-amber'] };
  return { fill: colors.limit, text: colors.sheet };
};
