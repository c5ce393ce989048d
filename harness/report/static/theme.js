/* Redraws the page when its colors or its width change: light, dark, or for printing. */
import { size, stage } from './canvas.js';
import { readColors } from './colors.js';
import { insertDeferredNow } from './links.js';
import { drawSpaceTime } from './spacetime.js';
import { drawTimeline, layoutTimeline } from './timeline.js';

export const redraw = () => {
  readColors();
  layoutTimeline();
  drawTimeline();
};

/* You cannot click on paper, so folded violations are opened for printing, and folded again afterwards. */
let unfolded = [];
const setPrinting = (printing) => {
  insertDeferredNow();
  if (printing) {
    const folded = [...document.querySelectorAll('#violated details:not([open]), #ops:not([open])')];
    folded.forEach((e) => {
      e.open = true;
    });
    unfolded.push(...folded);
  } else {
    unfolded.forEach((e) => {
      e.open = false;
    });
    unfolded = [];
  }
  document.documentElement.classList.toggle('print', printing);
  redraw();
};

export const bindTheme = () => {
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redraw);
  matchMedia('print').addEventListener('change', (event) => setPrinting(event.matches));
  window.addEventListener('beforeprint', () => setPrinting(true));
  window.addEventListener('afterprint', () => setPrinting(false));
};
export const bindResize = () => {
  const resized = () => {
    if (stage.clientWidth === size.width) return;
    redraw();
    drawSpaceTime();
  };
  new ResizeObserver(resized).observe(stage);
};
