import { render } from "preact";
import { refreshSession } from "./api/session";
import { interceptLinks } from "./lib/router";
import { App } from "./shell/App";

interceptLinks();
void refreshSession().then(() => {
  document.getElementById("placeholder")?.remove();
  render(<App />, document.getElementById("app")!);
});
