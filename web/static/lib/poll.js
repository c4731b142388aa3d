// Keeps a page current.
import { h } from './dom.js'
import { explain, isAbort } from './toast.js'

/**
 * Runs load now, and then repeatedly until signal is aborted, but not while the tab is hidden. The
 * first run's error is thrown. A later one shows as a banner until a run succeeds.
 * @param {number} seconds between runs; longer after a slow run, to spare the server
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} load
 * @returns {Promise<() => Promise<void>>} a function that runs load again, after a run in progress
 */
export async function poll(seconds, signal, load) {
  const banner = h('p', { class: 'banner warn stale', role: 'alert' })
  signal.addEventListener('abort', () => banner.remove())
  let running = load()
  await running

  const attempt = async () => {
    if (signal.aborted) return
    try {
      await load()
      banner.remove()
    } catch (error) {
      if (signal.aborted || isAbort(error)) return
      banner.textContent = `This page is out of date: ${explain(error)}`
      document.querySelector('#banners')?.append(banner)
    }
  }
  const refresh = () => (running = running.then(attempt))
  const tick = async () => {
    const started = performance.now()
    if (!document.hidden) await refresh()
    if (!signal.aborted) setTimeout(tick, Math.max(seconds * 1000, 10 * (performance.now() - started)))
  }
  setTimeout(tick, seconds * 1000)
  return refresh
}
