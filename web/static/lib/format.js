// Puts numbers, times and names into words.

/** @typedef {number | string | undefined} Numeric a number as the API sends it */

const byteUnits = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB']

/**
 * @param {Numeric} value
 * @returns {string} such as "1.5 GiB"
 */
export function bytes(value) {
  let amount = Number(value ?? 0)
  let unit = 0
  for (; Math.abs(amount) >= 1024 && unit < byteUnits.length - 1; unit++) amount /= 1024
  return `${unit > 0 && amount < 100 ? Number(amount.toPrecision(3)) : Math.round(amount)} ${byteUnits[unit]}`
}

/**
 * Writes a size without rounding, for a field that the user may submit unchanged.
 * @param {Numeric} value
 * @returns {string}
 */
export function exactBytes(value) {
  let amount = BigInt(value ?? 0)
  let unit = 0
  for (; amount > 0n && amount % 1024n === 0n; unit++) amount /= 1024n
  return `${amount} ${byteUnits[unit]}`
}

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })

/**
 * @param {Numeric} value
 * @returns {string} such as "12.3K"
 */
export function count(value) {
  return compact.format(Number(value ?? 0))
}

/**
 * @param {number} amount
 * @param {string} one
 * @param {string} [many]
 * @returns {string} such as "1,200 volumes"
 */
export function plural(amount, one, many = one + 's') {
  return `${amount.toLocaleString('en')} ${amount === 1 ? one : many}`
}

/**
 * @param {string | undefined} value a duration of the API, such as "1.5s"
 * @returns {number}
 */
export function seconds(value) {
  return parseFloat(value ?? '0')
}

/**
 * @param {number} total seconds
 * @returns {string} in its largest unit, such as "3 h"
 */
export function duration(total) {
  if (total < 1) return `${Number((total * 1000).toPrecision(3))} ms`
  if (total < 60) return `${Math.floor(total)} s`
  if (total < 3600) return `${Math.floor(total / 60)} min`
  if (total < 2 * 86400) return `${Math.floor(total / 3600)} h`
  return `${Math.floor(total / 86400)} d`
}

/**
 * @param {string} time RFC 3339
 * @returns {string} such as "5 min ago" or "in 23 h"
 */
export function ago(time) {
  const passed = (Date.now() - Date.parse(time)) / 1000
  if (Math.abs(passed) < 60) return 'just now'
  return passed > 0 ? `${duration(passed)} ago` : `in ${duration(-passed)}`
}

const dateAndTime = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' })

/**
 * @param {string} time RFC 3339
 * @returns {string} in the browser's time zone
 */
export function dateTime(time) {
  return dateAndTime.format(new Date(time))
}

/**
 * @param {string | undefined} setting "replicas=N" or "ec=K+M"
 * @returns {string}
 */
export function redundancy(setting = '') {
  const [scheme, value] = setting.split('=')
  if (scheme === 'replicas') return plural(Number(value), 'replica')
  return scheme === 'ec' ? `erasure coded ${value}` : setting
}

/**
 * Writes a command for a POSIX shell. Empty and false words are left out.
 * @param {...(string | false | undefined | string[])} words
 * @returns {string}
 */
export function shell(...words) {
  const quote = (/** @type {string} */ word) => /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
  return words.flat().flatMap(word => word ? [quote(word)] : []).join(' ')
}

/**
 * Writes a command of atoll. If an operand looks like a flag, all operands go behind "--".
 * Those of "snapshot" always do, because it takes a name such as "purge" for a subcommand.
 * @param {string} verbs such as "volume create"
 * @param {Array<string | false | undefined>} operands
 * @param {Parameters<typeof shell>} flags
 * @returns {string}
 */
export function atoll(verbs, operands, ...flags) {
  const dashed = verbs === 'snapshot' || operands.some(operand => operand && operand.startsWith('-'))
  return shell('atoll', verbs.split(' '), ...dashed ? [...flags, '--', ...operands] : [...operands, ...flags])
}

/**
 * @param {{diskClass?: string, coldClass?: string}} medium
 * @returns {string} such as "ssd, then hdd", or "" if it asks for no class
 */
export function diskClasses({ diskClass = '', coldClass }) {
  return coldClass ? `${diskClass || 'any'}, then ${coldClass}` : diskClass
}
