// A medium's health.

/**
 * @param {HTMLElement} element
 * @param {import('../../lib/types.js').Medium} medium
 * @param {AbortSignal} signal
 */
export async function healthPanel(element, medium, signal) {
  element.hidden = !medium.shortSegments || signal.aborted
}
