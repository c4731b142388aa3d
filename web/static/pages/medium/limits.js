// A volume's limits of operations and bytes per second.
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { atoll, bytes, exactBytes } from '../../lib/format.js'
import { parseLimit, parseSeconds } from '../../lib/quantity.js'
import { toast } from '../../lib/toast.js'

/** @typedef {import('../../lib/types.js').Limit} Limit */

const limits = [
  { field: 'iops', flag: '--iops', label: 'Operations/s', suffix: ' IOPS', isBytes: false },
  { field: 'bytes', flag: '--bytes', label: 'Bytes/s', suffix: '/s', isBytes: true },
  { field: 'readIops', flag: '--read-iops', label: 'Reads/s', suffix: ' reads/s', isBytes: false },
  { field: 'readBytes', flag: '--read-bytes', label: 'Bytes read/s', suffix: '/s read', isBytes: true },
  { field: 'writeIops', flag: '--write-iops', label: 'Writes/s', suffix: ' writes/s', isBytes: false },
  { field: 'writeBytes', flag: '--write-bytes', label: 'Bytes written/s', suffix: '/s written', isBytes: true },
]

/**
 * @param {import('../../lib/types.js').Medium} medium
 * @returns {string}
 */
export function describeLimits(medium) {
  return limits.flatMap(({ field, suffix, isBytes }) => {
    const rate = medium.limits?.[field]?.rate
    return rate ? [(isBytes ? bytes(rate) : rate) + suffix] : []
  }).join(', ')
}

/**
 * @param {Limit | undefined} limit
 * @param {boolean} isBytes
 * @returns {string} RATE[:BURST[:SECONDS]]
 */
function format(limit, isBytes) {
  const amounts = [limit?.rate, limit?.burst].filter(Boolean).map(amount => isBytes ? exactBytes(amount) : amount)
  return [...amounts, limit?.burst && limit.burstSeconds].filter(Boolean).join(':')
}

/**
 * @param {string} text RATE[:BURST[:SECONDS]], or empty
 * @param {boolean} isBytes
 * @returns {Promise<Limit>}
 */
async function parse(text, isBytes) {
  const [rate, burst = '', burstSeconds = '', ...rest] = text.split(':').map(part => part.trim())
  const bad = new UserError(`"${text}" is not a limit. Write RATE, RATE:BURST or RATE:BURST:SECONDS, such as 1000:5000:10.`)
  const whole = (/** @type {string} */ part) => {
    if (!/^(\d{0,15}|none)$/.test(part)) throw bad
    return String(Number(part) || 0)
  }
  if (rest.length > 0) throw bad
  const amount = (/** @type {string} */ part) => isBytes ? parseLimit('rate', part) : whole(part)
  const seconds = async (/** @type {string} */ part) => whole(/^(\d*|none)$/.test(part) ? part : String(await parseSeconds(part)))
  return { rate: await amount(rate), burst: await amount(burst), burstSeconds: await seconds(burstSeconds) }
}

/** @type {import('./edit.js').Dialog} */
export function changeLimits({ name, limits: current }) {
  const fields = limits.map(limit => ({ ...limit, name: limit.field, value: format(current?.[limit.field], limit.isBytes), optional: true, placeholder: 'none' }))
  return ask({
    title: `Limits of ${name}`,
    note: 'They apply to all clients together. Write a rate such as 1000 or 50M, or RATE:BURST:SECONDS to allow bursts.',
    columns: true,
    fields,
    run: async values => {
      // Only what changed is sent: a limit that the owner set would otherwise become the administrator's.
      const changed = fields.filter(({ field, value }) => values[field] !== value)
      if (changed.length === 0) return
      /** @type {Record<string, Limit>} */
      const update = {}
      for (const { field, isBytes } of changed) update[field] = await parse(values[field], isBytes)
      await call('NamespaceService/SetLimits', { name, limits: update })
      toast(`Changed the limits of ${name}.`,
        atoll('volume limits', [name], changed.flatMap(({ field, flag }) => [flag, values[field].trim() || 'none'])))
    },
  })
}
