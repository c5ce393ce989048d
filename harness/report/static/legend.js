/* The legend of the timeline.  The template has every entry, and this shows those that the last frame used. */

/* Whoever draws something adds the name of its entry. */
export const used = new Set();
const entries = [...document.querySelectorAll('#legend [data-entry]')];

export const showLegend = () => {
  for (const entry of entries) {
    const isHidden = !used.has(entry.dataset.entry);
    if (entry.hidden !== isHidden) entry.hidden = isHidden;
  }
  used.clear();
};
