// Saves a bucket's policy, expiry rules and CORS rules. Only the server validates them, as it does for S3 clients.
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { toast } from '../../lib/toast.js'

/**
 * One part of a bucket's rules, as the user was shown it.
 * @typedef {object} BucketDocument
 * @property {string} bucket
 * @property {'policy' | 'lifecycle' | 'cors'} part
 * @property {string} text empty if there is none
 * @property {string} revision
 */

/** What the console calls each part. */
export const partNames = { policy: 'policy', lifecycle: 'expiry rules', cors: 'CORS rules' }

/**
 * Replaces a document, unless it has changed since the user was shown it.
 * @param {BucketDocument} shown
 * @param {string} text empty deletes it
 * @returns {Promise<void>}
 */
export async function save({ bucket, part, revision }, text) {
  try {
    await call('S3Service/SetBucketRules', { name: bucket, part, revision, text })
  } catch (error) {
    if (!(error instanceof UserError) || error.code !== 'CONFLICT') throw error
    throw new UserError(`Someone else has changed the ${partNames[part]} meanwhile, so nothing was saved. Cancel to see their change.`)
  }
  toast(`${text ? 'Saved' : 'Removed'} the ${partNames[part]} of ${bucket}.`)
}

/**
 * @param {BucketDocument} shown
 * @param {string} text the document, laid out for people
 * @returns {Promise<boolean>}
 */
export function editText(shown, text) {
  const format = shown.part === 'policy' ? 'JSON' : 'XML'
  return ask({
    title: `The ${partNames[shown.part]} of ${shown.bucket}`,
    note: `This is the ${format} that S3 clients send. To have none, leave it empty.`,
    fields: [{ name: 'text', label: format, type: 'code', value: text, optional: true }],
    run: values => save(shown, values.text.trim()),
  })
}
