import { Store, useStore } from "../lib/store";
import { ApiError, csrfToken, request, sessionDoubts } from "./http";
import type { Schemas } from "./types";

interface Session {
  info?: Schemas["SessionInfo"];
  /** Why the node does not serve the console. */
  error?: ApiError;
  /** Whether a session has ended without a logout. */
  hasEnded?: boolean;
}

export const session = new Store<Session>({});
sessionDoubts.subscribe(() => void refreshSession());

export async function refreshSession() {
  const { info: before, hasEnded } = session.value;
  try {
    const info = await request<Schemas["SessionInfo"]>("GET", "/session");
    adopt({ info, hasEnded: !info.user && (hasEnded || Boolean(before?.user)) });
  } catch (caught) {
    // An open console reports a lost node itself, and reconnects.
    const error = ApiError.from(caught);
    if (!before?.user || error.status === 403) adopt({ error });
  }
}

export async function logIn(login: Schemas["LoginRequest"]) {
  adopt({ info: await request("POST", "/session", login) });
}

export async function logOut() {
  await request("DELETE", "/session");
  const { info } = session.value;
  adopt({ info: info && { ...info, user: null } });
}

/** Returns the caller. Only components that are shown after the login may use it. */
export function useUser() {
  const user = useStore(session).info?.user;
  if (!user) throw new Error("useUser needs a session");
  return { ...user, can: (clusterOperation: string) => user.cluster_operations.includes(clusterOperation) };
}

function adopt(next: Session) {
  csrfToken.set(next.info?.user?.csrf_token ?? null);
  session.set(next);
}
