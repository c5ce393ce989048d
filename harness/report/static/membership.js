/* Draws each server's membership status as a strip below its bar, if membership can change (see report/members.py). */
import { ctx, drawLabel, size } from './canvas.js';
import { colors } from './colors.js';
import { used } from './legend.js';
import { run } from './run.js';
import { xOf } from './view.js';

const STRIP = 13;
/* The opacity of the strip for each status. A host that is not a member gets only a label. */
const ALPHAS = { voter: 0.22, learner: 0.3 };

export const membershipHeight = () => (run.membership ? STRIP + 1 : 0);
/* Returns a lane's membership status at `t`, or undefined if the run's membership is fixed. */
export const memberAt = (lane, t) => run.membership?.[lane.index].findLast(({ a }) => a <= t);
export const isOutside = (lane, t) => ['spare', 'removed'].includes(memberAt(lane, t)?.status);
export const describeMember = ({ status, isUndecided }) => (isUndecided ? `${status} (pending)` : status);

export const drawMembership = (lane, y) => {
  for (const member of run.membership?.[lane.index] ?? []) {
    const { status, isUndecided } = member;
    if (xOf(member.b) < size.gutter || xOf(member.a) > size.width) continue;
    const x = Math.max(xOf(member.a), size.gutter);
    const width = Math.max(Math.min(xOf(member.b), size.width) - x - 1, isUndecided ? 2 : 0);
    ctx.fillStyle = status === 'voter' ? colors.good : colors.limit;
    ctx.globalAlpha = isUndecided ? 1 : (ALPHAS[status] ?? 0);
    ctx.fillRect(x, y, width, STRIP);
    ctx.globalAlpha = 1;
    used.add(isUndecided ? 'undecided' : status);
    const color = isUndecided ? colors.sheet : status in ALPHAS ? colors.ink : colors.dim;
    drawLabel([describeMember(member), status], x + 5, y + STRIP / 2 + 0.5, width - 8, color);
  }
};
