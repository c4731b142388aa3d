// Who is logged in. All tabs of one address share the session.

/** @typedef {{token: string, user: string, root: boolean, viewer?: boolean, signOn?: boolean}} Session */

const storageKey = 'atoll'

/** The event on window which signals that the server no longer accepts the session. */
export const sessionEnded = 'atoll-session-ended'

/** @returns {Session | null} */
export function currentSession() {
  try {
    return JSON.parse(localStorage.getItem(storageKey) ?? 'null')
  } catch {
    return null
  }
}

/** @param {Session | null} session */
export function saveSession(session) {
  if (session) localStorage.setItem(storageKey, JSON.stringify(session))
  else localStorage.removeItem(storageKey)
}

/**
 * Reports whether to offer what only administrators may do. The server checks every call anyway.
 * @returns {boolean}
 */
export function isAdmin() {
  return currentSession()?.root === true
}

/**
 * Reports whether the user may only look at the cluster, and has no media.
 * @returns {boolean}
 */
export function isViewer() {
  return currentSession()?.viewer === true
}

/**
 * Reports whether the user sees nodes, events and the details of problems.
 * @returns {boolean}
 */
export function seesCluster() {
  return isAdmin() || isViewer()
}

/** @returns {string[]} the flags that make the command line act as this user. Root uses the server's socket. */
export function loginFlags() {
  const user = currentSession()?.user ?? 'root'
  if (currentSession()?.signOn) return ['--server', location.origin] // The commands use the saved login.
  return user === 'root' ? [] : ['--server', location.origin, '--user', user]
}
