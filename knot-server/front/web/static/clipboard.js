// Writes text to the clipboard.

// Returns whether it worked. The clipboard API exists only on secure pages. The old copy command also works elsewhere,
// but only shortly after the user has pressed a key.
export async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    return copyByCommand(text);
  }
}

function copyByCommand(text) {
  let copied = false;
  const setData = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
    event.stopImmediatePropagation();
    copied = true;
  };
  // If nothing is selected, some browsers copy nothing unless `beforecopy` is cancelled.
  const allow = (event) => event.preventDefault();
  addEventListener("beforecopy", allow, { capture: true });
  addEventListener("copy", setData, { capture: true });
  document.execCommand("copy");
  removeEventListener("beforecopy", allow, { capture: true });
  removeEventListener("copy", setData, { capture: true });
  return copied;
}
