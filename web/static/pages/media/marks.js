// The marks beside a medium's name, in lists and on its pages.
import { isBucket } from '../../lib/buckets.js'
import { dateTime } from '../../lib/format.js'
import { pill } from '../../lib/widgets.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */

/**
 * @param {string} text
 * @param {import('../../lib/widgets.js').Tone} tone
 * @param {string} explanation
 */
const mark = (text, tone, explanation) => Object.assign(pill(text, tone), { title: explanation })

/**
 * @param {Medium} medium
 * @returns {Array<string | HTMLElement>} each mark with a space before it
 */
export function marks(medium) {
  const { readOnly, objectLock } = medium.permissions ?? {}
  return [
    isBucket(medium) && pill('bucket'),
    medium.public && mark('public', 'warn', 'Anyone can read or list some of it over S3.'),
    medium.granted && pill(`${medium.granted}, from ${medium.owner}`, 'accent'),
    readOnly && mark('read-only', 'accent', `It is read-only, because ${readOnly}.`),
    objectLock && mark('Object Lock', 'soft', 'It cannot be removed or restored as a whole.'),
    medium.lockedUntil && mark('locked versions', 'soft', `The last lock ends on ${dateTime(medium.lockedUntil)}.`),
  ].flatMap(element => element ? [' ', element] : [])
}
