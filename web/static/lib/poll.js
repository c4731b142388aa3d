// Keeps a page current.
import { UserError } from './api.js'
import { h } from './dom.js'
import { lastStatus, statusArrived } from './status.js'
import { explain, isAbort } from './toast.js'

const slowSeconds = 20
const noQuorum = 'The server has no quorum.'

/**
 * @param {unknown} error
 * @returns {boolean}
 */
export function isDenied(error) {
  return error instanceof UserError && error.status === 403
}

/**
 * Runs load at start, and then repeatedly until signal is aborted, but not while the tab is hidden,
 * and never twice at once. start throws the first run's error. A later one shows as a banner until a
 * run succeeds. refresh runs load out of turn.
 * @param {number} seconds between runs; longer after a slow run, to spare the server
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} load
 * @returns {{start: () => Promise<void>, refresh: () => Promise<void>}}
 */
export function poller(seconds, signal, load) {
  const banner = h('p', { class: 'banner warn stale', role: 'alert' })
  signal.addEventListener('abort', () => banner.remove())
  addEventListener(statusArrived, () => { // The cause may be known only after a call has timed out.
    if (banner.isConnected && lastStatus()?.stale) warn(noQuorum)
  }, { signal })
  let running = Promise.resolve()
  let denied = false // A refusal ends the polling, because the server logs each one as an event.

  const warn = (/** @type {string} */ reason) => {
    if (signal.aborted) return
    banner.textContent = `This page is out of date: ${lastStatus()?.stale ? noQuorum : reason}`
    document.querySelector('#banners')?.append(banner)
  }
  const attempt = async () => {
    if (signal.aborted) return
    const overdue = setTimeout(warn, slowSeconds * 1000, 'The server is slow to answer.')
    try {
      await load()
      banner.remove()
    } catch (error) {
      denied = isDenied(error)
      if (!signal.aborted && !isAbort(error)) warn(explain(error))
    }
    clearTimeout(overdue)
  }
  const refresh = () => (running = running.then(attempt, attempt))
  const tick = async () => {
    const started = performance.now()
    if (!document.hidden) await refresh()
    if (!signal.aborted && !denied) setTimeout(tick, Math.max(seconds * 1000, 4 * (performance.now() - started)))
  }
  const start = async () => {
    await (running = running.then(load))
    setTimeout(tick, seconds * 1000)
  }
  return { start, refresh }
}

/**
 * Starts a poller.
 * @param {number} seconds
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} load
 * @returns {Promise<() => Promise<void>>} its refresh
 */
export async function poll(seconds, signal, load) {
  const { start, refresh } = poller(seconds, signal, load)
  await start()
  return refresh
}
