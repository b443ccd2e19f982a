// Applies the theme that the user chose in this browser. Not a module, because those run only after the page is drawn.

(() => {
  const theme = localStorage.getItem("knot.theme");
  if (theme) document.documentElement.dataset.theme = theme;
})();
