// Starts VS Code with the same identity at every address, and with the state that a previous page has left.
//
// VS Code writes its *authority* into the address of each file, and derives the id of a workspace from that. The space
// keeps terminals and unsaved text under this id. So the authority is only a name here, and all requests go to the
// page's own host.

import { commands, unpack } from "./state.js";
import { observe, reportLoss, requestKey, watch } from "./watch.js";

const { dataset } = document.getElementById("knot-page");
const authority = decodeURIComponent(dataset.authority);

globalThis.WebSocket = class extends WebSocket {
  constructor(address, protocols) {
    const url = new URL(address, location.href);
    const isToSpace = url.searchParams.has("reconnectionToken");
    if (isToSpace) Object.assign(url, { hostname: location.hostname, port: location.port });
    super(url, protocols);
    if (isToSpace) observe(this);
  }
};

globalThis.knotOptions = {
  remoteAuthority: authority,
  resourceUriProvider: (file) =>
    file.with({
      scheme: location.protocol.slice(0, -1),
      authority: location.host,
      path: "/vscode-remote-resource",
      query: `path=${encodeURIComponent(file.path)}`,
      fragment: "",
    }),
  commands,
  // Defaults of an extension arrive only after the first window has chosen its theme, its panels and its focus.
  configurationDefaults: {
    "window.autoDetectColorScheme": true,
    "workbench.secondarySideBar.defaultVisibility": "hidden",
    "workbench.startupEditor": "none",
  },
};

await unpack(requestKey).catch(reportLoss);
watch();
await import(new URL(dataset.bundle, location.href));
