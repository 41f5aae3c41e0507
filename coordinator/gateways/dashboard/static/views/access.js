/** The view with the tabs for users, roles, access checks, quotas and the audit log. */

import { AUDIT_LOG } from "../access/audit_log.js";
import { CHECK } from "../access/check.js";
import { QUOTAS } from "../access/quotas.js";
import { ROLES } from "../access/roles.js";
import { USERS } from "../access/users.js";
import { TabView } from "./tab_view.js";

export class AccessView extends TabView {
  /** @param {HTMLElement} main */
  constructor(main) {
    super(main, [USERS, ROLES, CHECK, QUOTAS, AUDIT_LOG]);
  }
}
