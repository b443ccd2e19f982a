// Terminal colours for light and dark themes. Each of the sixteen is readable on its background.

const dark = {
  background: "#101415", foreground: "#e7edeb", cursor: "#4ec3b7", cursorAccent: "#101415",
  selectionBackground: "#2f4a58",
  black: "#3a4046", red: "#f2777a", green: "#7ec699", yellow: "#e5c07b", blue: "#7aa7f0", magenta: "#c594e0",
  cyan: "#62c3cf", white: "#cfd4d9",
  brightBlack: "#8a939c", brightRed: "#ff9a9c", brightGreen: "#a0e0b5", brightYellow: "#f3d79c",
  brightBlue: "#a2c4ff", brightMagenta: "#dcb6f2", brightCyan: "#8fdfe8", brightWhite: "#ffffff",
};

const light = {
  background: "#ffffff", foreground: "#14201e", cursor: "#0a6c67", cursorAccent: "#ffffff",
  selectionBackground: "#bfe0dc",
  black: "#22272c", red: "#b3261e", green: "#1d7a3e", yellow: "#8a5a00", blue: "#1f5fbf", magenta: "#8a3aa8",
  cyan: "#0b7285", white: "#6b737b",
  brightBlack: "#5b636b", brightRed: "#c93a31", brightGreen: "#258046", brightYellow: "#96690f",
  brightBlue: "#2f72d6", brightMagenta: "#9c4cbb", brightCyan: "#16808f", brightWhite: "#4a5158",
};

const prefersLight = matchMedia("(prefers-color-scheme: light)");

// Whether the page is light: by the user's choice, or else by the system's preference.
export function isLight() {
  const { theme } = document.documentElement.dataset;
  return theme ? theme === "light" : prefersLight.matches;
}

// Calls `apply` with the colours for the page's theme, now and whenever the preference changes. Returns a function that
// ends this.
export function followTheme(apply) {
  const choose = () => apply(isLight() ? light : dark);
  prefersLight.addEventListener("change", choose);
  choose();
  return () => prefersLight.removeEventListener("change", choose);
}
