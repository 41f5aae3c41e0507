/** Sessions, and the locks and elections that they take part in. */

import { LOCKS } from "../sessions/locks.js";
import { SESSIONS } from "../sessions/sessions.js";
import { TabView } from "./tab_view.js";

export class SessionsView extends TabView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, [SESSIONS, LOCKS]);
  }
}
