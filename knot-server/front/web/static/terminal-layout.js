// The arrangement of terminals in tabs and splits. It holds only their ids.

export const MAX_PANES = 4;

export class Layout {
  // For each tab, its terminals and the one that has the keyboard.
  #tabs;
  #current;

  // `saved` is the JSON of an earlier layout, or null.
  constructor(saved) {
    const { tabs = [], current = 0 } = JSON.parse(saved) ?? {};
    this.#tabs = tabs;
    this.#current = current;
  }

  toJSON() {
    return { tabs: this.#tabs, current: this.#current };
  }

  get tabs() {
    return this.#tabs;
  }

  get all() {
    return this.#tabs.flatMap((tab) => tab.ids);
  }

  // The terminals of the current tab.
  get shown() {
    return this.#tabs[this.#current]?.ids ?? [];
  }

  get active() {
    return this.#tabs[this.#current]?.active;
  }

  // Gives a terminal a tab at the end, unless it has a place.
  add(id) {
    if (!this.#tabOf(id)) this.#tabs.push({ ids: [id], active: id });
  }

  select(id) {
    this.add(id);
    this.#current = this.#tabs.indexOf(this.#tabOf(id));
    this.#tabOf(id).active = id;
  }

  // Selects a tab by its position. In the current tab, selects the next pane.
  selectTab(index) {
    const tab = this.#tabs[index];
    if (!tab) return;
    if (index === this.#current) tab.active = tab.ids[(tab.ids.indexOf(tab.active) + 1) % tab.ids.length];
    this.#current = index;
  }

  split(id) {
    this.shown.push(id);
    this.select(id);
  }

  replace(old, id) {
    const tab = this.#tabOf(old);
    if (!tab) return;
    tab.ids[tab.ids.indexOf(old)] = id;
    if (tab.active === old) tab.active = id;
  }

  remove(id) {
    const tab = this.#tabOf(id);
    if (!tab) return;
    tab.ids = tab.ids.filter((other) => other !== id);
    if (tab.active === id) tab.active = tab.ids.at(-1);
    if (tab.ids.length) return;
    const index = this.#tabs.indexOf(tab);
    this.#tabs.splice(index, 1);
    if (index <= this.#current) this.#current = Math.max(0, this.#current - 1);
  }

  #tabOf(id) {
    return this.#tabs.find((tab) => tab.ids.includes(id));
  }
}
