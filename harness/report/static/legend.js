/* The timeline's legend. The template contains every entry, and this module shows only those that the last frame
   used. */

/* Code that draws something adds the name of its legend entry to this set. */
export const used = new Set();
const entries = [...document.querySelectorAll('#legend [data-entry]')];

export const showLegend = () => {
  for (const entry of entries) {
    const isHidden = !used.has(entry.dataset.entry);
    if (entry.hidden !== isHidden) entry.hidden = isHidden;
  }
  used.clear();
};
