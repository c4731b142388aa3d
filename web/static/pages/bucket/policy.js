// Who can read a bucket without a key.
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { shortList } from '../../lib/bulk.js'
import { save } from './documents.js'

/** @typedef {import('./documents.js').BucketDocument} BucketDocument */
/** @typedef {{prefix?: string, exact?: boolean, list?: boolean, acl?: boolean}} PublicAccess */
/** @typedef {{public?: PublicAccess[], publicObjects?: boolean, policyIgnored?: boolean, policyBlocked?: boolean}} Exposure */

/** @param {PublicAccess} access */
function sentence({ prefix = '', exact, list, acl }) {
  const subject = !exact ? (prefix ? `the objects that begin with “${prefix}”` : 'all objects')
    : list ? `with exactly the prefix “${prefix}”` : `the object “${prefix}”`
  return `Anyone can ${list ? 'list' : 'read'} ${subject}${acl ? ', by the bucket’s ACL' : ''}.`
}

/**
 * @param {Exposure} exposure as the server has worked it out
 * @returns {import('../../lib/dom.js').Child[]}
 */
export function describeExposure({ public: accesses = [], publicObjects, policyIgnored, policyBlocked }) {
  const lines = accesses.map(sentence)
  if (publicObjects) lines.push('Anyone can read the objects that have the ACL public-read.')
  return [
    lines.length > 0 ? shortList(lines) : h('p', { class: 'soft' }, 'Nobody can read it without an access key.'),
    policyIgnored && h('p', { class: 'soft' }, 'The policy does not count, because of the bucket’s public access block.'),
    policyBlocked && h('p', { class: 'soft' }, 'The bucket’s public access block refuses new public policies.'),
  ]
}

/**
 * Adds statements to a policy, and keeps all that it has.
 * @param {string} text the policy, or ""
 * @param {string} bucket
 * @param {string} prefix
 * @param {boolean} list
 * @returns {string}
 */
export function withPublicPrefix(text, bucket, prefix, list) {
  const policy = text ? JSON.parse(text) : { Version: '2012-10-17' }
  const key = Object.keys(policy).reverse().find(name => name.toLowerCase() === 'statement') ?? 'Statement' // The server ignores case.
  const allow = { Effect: 'Allow', Principal: '*' }
  const resource = `arn:aws:s3:::${bucket}`
  const condition = prefix ? { StringLike: { 's3:prefix': `${prefix}*` } } : undefined
  policy[key] = [
    policy[key] ?? [],
    { ...allow, Action: 's3:GetObject', Resource: `${resource}/${prefix}*` },
    list ? { ...allow, Action: 's3:ListBucket', Resource: resource, Condition: condition } : [],
  ].flat()
  return JSON.stringify(policy, null, 2)
}

/**
 * @param {BucketDocument} shown
 * @returns {Promise<boolean>}
 */
export function makePublic(shown) {
  return ask({
    title: `Make objects of ${shown.bucket} public`,
    note: 'Anyone who reaches the S3 address can then read them, without a key. This adds to the policy.',
    button: 'Make public',
    danger: true,
    fields: [
      { name: 'prefix', label: 'Prefix', optional: true, placeholder: 'all objects', help: 'Such as public/. Without one, the whole bucket is public.' },
      { name: 'list', label: 'Also let anyone list them', type: 'checkbox' },
    ],
    run: ({ prefix, list }) => save(shown, withPublicPrefix(shown.text, shown.bucket, prefix, !!list)),
  })
}

/**
 * @param {BucketDocument} shown
 * @returns {Promise<boolean>}
 */
export function removePolicy(shown) {
  return ask({
    title: `Remove the policy of ${shown.bucket}?`,
    note: 'What it makes public then needs an access key again. ACLs stay as they are.',
    button: 'Remove',
    danger: true,
    run: () => save(shown, ''),
  })
}
