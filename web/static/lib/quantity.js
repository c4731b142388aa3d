// Reads sizes and rates. The server parses them, so they mean the same as on the command line.
import { call } from './api.js'

/**
 * @param {string} text such as "10G", or "+1G" if currentBytes is given
 * @param {string} [currentBytes]
 * @returns {Promise<{bytes: string, rounded: boolean}>} rounded up to whole blocks
 */
export async function parseVolumeSize(text, currentBytes) {
  const { bytes = '0', volumeBytes = '0' } = await call('ClusterService/ParseQuantity', { size: text, currentBytes })
  return { bytes: volumeBytes, rounded: volumeBytes !== bytes }
}

/**
 * @param {'size' | 'rate'} quantity
 * @param {string} text empty or "none" for no limit
 * @returns {Promise<string>} bytes, "0" for no limit
 */
export async function parseLimit(quantity, text) {
  if (['', 'none', '0'].includes(text.trim())) return '0'
  return (await call('ClusterService/ParseQuantity', { [quantity]: text })).bytes ?? '0'
}

/**
 * @param {string} text a duration, such as "1m30s"
 * @returns {Promise<number>}
 */
export async function parseSeconds(text) {
  return parseFloat((await call('ClusterService/ParseQuantity', { duration: text })).duration ?? '0')
}
