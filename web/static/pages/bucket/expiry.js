// A bucket's lifecycle rules, which delete objects.
import { UserError } from '../../lib/api.js'
import { h } from '../../lib/dom.js'
import { bytes, plural } from '../../lib/format.js'
import { pill } from '../../lib/widgets.js'
import { element, ensure, find, setTexts } from './xml.js'

/** @typedef {import('./xml.js').XMLElement} XMLElement */

const [current, noncurrent, uploads] = ['Expiration', 'NoncurrentVersionExpiration', 'AbortIncompleteMultipartUpload']

/**
 * @param {XMLElement} rule
 * @returns {XMLElement[]} the elements that can hold conditions, the innermost first
 */
const filtersOf = rule => [find(rule, 'Filter', 'And'), find(rule, 'Filter'), rule].filter(filter => !!filter)

/** @param {XMLElement} condition */
function describeCondition(condition) {
  const { name, text } = condition
  if (name === 'Prefix' && text) return [`begin with “${text}”`]
  if (name === 'Tag') return [`have the tag ${find(condition, 'Key')?.text ?? ''}=${find(condition, 'Value')?.text ?? ''}`]
  if (name === 'ObjectSizeGreaterThan') return [`are larger than ${bytes(text)}`]
  return name === 'ObjectSizeLessThan' ? [`are smaller than ${bytes(text)}`] : []
}

/** @param {XMLElement} rule */
function describe(rule) {
  const value = (/** @type {string[]} */ ...path) => find(rule, ...path)?.text
  const days = (/** @type {string[]} */ ...path) => value(...path) && plural(Number(value(...path)), 'day')
  const conditions = filtersOf(rule).flatMap(filter => filter.children).flatMap(describeCondition)
  const newer = value(noncurrent, 'NewerNoncurrentVersions')
  const effects = [
    days(current, 'Days') && `Delete after ${days(current, 'Days')}.`,
    value(current, 'Date') && `Delete from ${value(current, 'Date')?.slice(0, 10)} on.`,
    days(noncurrent, 'NoncurrentDays') && `Delete old versions after ${days(noncurrent, 'NoncurrentDays')}${newer ? `, but keep the newest ${newer}` : ''}.`,
    value(current, 'ExpiredObjectDeleteMarker') === 'true' && 'Delete markers that hide nothing.',
    days(uploads, 'DaysAfterInitiation') && `Abort unfinished uploads after ${days(uploads, 'DaysAfterInitiation')}.`,
  ]
  return [
    h('b', {}, conditions.length > 0 ? `Objects that ${conditions.join(' and ')}` : 'All objects'),
    value('Status') !== 'Enabled' && [' ', pill('disabled', 'warn')],
    h('div', {}, effects.filter(Boolean).join(' ')),
  ]
}

/**
 * @param {XMLElement} rule
 * @param {string} label
 * @param {string} action the element that an empty field removes
 * @param {string} name its child with the number
 * @returns {import('./rulelist.js').RuleField}
 */
function daysField(rule, label, action, name) {
  return {
    name: action, label, value: find(rule, action, name)?.text, optional: true, placeholder: 'never',
    write: value => {
      if (!/^\d{0,9}$/.test(value.trim())) throw new UserError(`"${value}" is not a number of days.`)
      if (value.trim()) setTexts(ensure(rule, action), name, [value.trim()])
      else setTexts(rule, action, [])
    },
  }
}

/**
 * @param {() => boolean} versioned whether the bucket has versions of objects
 * @returns {import('./rulelist.js').RuleKind}
 */
export function expiryRules(versioned) {
  return {
    title: 'Expiry',
    noun: 'expiry rule',
    root: 'LifecycleConfiguration',
    empty: 'Nothing expires.',
    note: 'A rule also deletes the objects that are already old enough. What this form does not show stays as it is.',
    blank: () => element('Rule', [element('Status', 'Enabled'), element('Filter')]),
    describe,
    fields(rule) {
      const filter = filtersOf(rule).find(candidate => find(candidate, 'Prefix')) ?? filtersOf(rule)[0]
      const byAge = !find(rule, current) || !!find(rule, current, 'Days') // Otherwise it goes by a date, or is for markers.
      return [
        {
          name: 'prefix', label: 'Prefix', value: find(filter, 'Prefix')?.text, optional: true, placeholder: 'all objects',
          write: value => setTexts(filter, 'Prefix', [value]),
        },
        byAge && daysField(rule, 'Days until objects are deleted', current, 'Days'),
        (versioned() || !!find(rule, noncurrent)) && daysField(rule, 'Days until old versions are deleted', noncurrent, 'NoncurrentDays'),
        { ...daysField(rule, 'Days until unfinished uploads are aborted', uploads, 'DaysAfterInitiation'), placeholder: 'about 7' },
        {
          name: 'enabled', label: 'Enabled', type: 'checkbox', value: find(rule, 'Status')?.text === 'Enabled' ? 'on' : '',
          write: value => setTexts(rule, 'Status', [value ? 'Enabled' : 'Disabled']),
        },
      ]
    },
    check(rule) {
      if (![current, noncurrent, uploads].some(action => find(rule, action))) throw new UserError('Enter a number of days.')
    },
  }
}
