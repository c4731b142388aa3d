// The part of a file system's page that is about its bucket.
import { call } from '../../lib/api.js'
import { fill, h, update } from '../../lib/dom.js'
import { plural } from '../../lib/format.js'
import { menu } from '../../lib/menu.js'
import { may } from '../../lib/permissions.js'
import { poller } from '../../lib/poll.js'
import { explain, isAbort } from '../../lib/toast.js'
import { button, card, cardHead, facts } from '../../lib/widgets.js'
import { readObjectVersions } from '../files/objectversions.js'
import { corsRules } from './cors.js'
import { editText } from './documents.js'
import { expiryRules } from './expiry.js'
import { describeExposure, makePublic, removePolicy } from './policy.js'
import { ruleList } from './rulelist.js'

/** @typedef {import('./documents.js').BucketDocument} BucketDocument */

/** @param {import('../files/objectversions.js').Versioning} state */
function versioningFacts({ versioning, suspended, object_lock: objectLock, default_retention: retention }) {
  const length = retention && (retention.years ? plural(retention.years, 'year') : plural(retention.days ?? 0, 'day'))
  return facts([
    ['Versioning', !versioning ? 'off' : suspended ? 'suspended' : 'enabled'],
    ['Object Lock', objectLock ? 'enabled' : 'off'],
    ['Default lock', objectLock && (retention ? `${length} in ${retention.mode} mode` : 'none')],
  ])
}

/**
 * Shows versioning and Object Lock, and also the rules if the user may read those.
 * @param {HTMLElement} element
 * @param {import('../../lib/types.js').Medium} medium
 * @param {() => Promise<void>} changed called after each dialog
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function bucketPanel(element, medium, changed, signal) {
  const [readable, editable] = [may(medium, 'GetBucketRules'), may(medium, 'SetBucketRules')]
  const reload = async () => {
    await Promise.all([refresh(), changed()])
  }
  let versioned = false
  /** @type {BucketDocument} */
  let policy
  const [versions, access] = [card(), card()]
  const expiry = ruleList(expiryRules(() => versioned), editable, reload)
  const cors = ruleList(corsRules, editable, reload)

  const loadVersioning = async () => {
    const head = cardHead('Object versions')
    try {
      const state = await readObjectVersions(medium.name, '', signal)
      versioned = state.versioning
      update(versions, head, versioningFacts(state), editable && h('p', { class: 'soft' }, 'An S3 client changes these.'))
    } catch (error) { // The rules are in the catalog, and can be changed while the files cannot be reached.
      if (!isAbort(error)) update(versions, head, h('p', { class: 'error' }, explain(error)))
    }
  }
  const loadRules = async () => {
    const rules = await call('S3Service/GetBucketRules', { name: medium.name }, signal)
    /** @type {(part: BucketDocument['part']) => BucketDocument} */
    const documentOf = part => ({ bucket: medium.name, part, text: rules[part].text ?? '', revision: rules[part].revision })
    policy = documentOf('policy')
    update(access,
      cardHead('Public access', editable && [
        !rules.policyBlocked && !rules.policyIgnored && button('Make public…', () => makePublic(policy).then(reload)),
        menu('policy', () => [
          { label: 'Edit as text…', run: () => editText(policy, policy.text).then(reload) },
          !!policy.text && { label: 'Remove…', run: () => removePolicy(policy).then(reload), danger: true },
        ]),
      ]),
      ...describeExposure(rules))
    expiry.show(documentOf('lifecycle'))
    cors.show(documentOf('cors'))
  }
  const { start, refresh } = poller(15, signal, async () => {
    const versioning = loadVersioning()
    if (readable) await loadRules()
    if (!signal.aborted && !versions.isConnected) {
      fill(element, h('div', { class: 'cards' }, readable && access, versions), readable && h('div', { class: 'cards' }, expiry.element, cors.element))
    }
    await versioning
  })
  await start()
}
