// The rules by which a medium's versions are taken and expired, such as "hourly=24,every=15m:8".
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { atoll, duration, seconds } from '../../lib/format.js'
import { toast } from '../../lib/toast.js'

const periods = ['hourly', 'daily', 'weekly', 'monthly', 'yearly']

/**
 * @param {string} [schedule]
 * @returns {string[][]} each rule's name and value
 */
function rulesOf(schedule = '') {
  return schedule.split(',').filter(Boolean).map(rule => rule.trim().split('='))
}

/**
 * @param {string} [schedule]
 * @returns {string} such as "24 hourly, 8 every 15m"
 */
export function describeSchedule(schedule) {
  return rulesOf(schedule).map(([name, value]) => {
    const [interval, keep] = value.split(':')
    return name === 'every' ? `${keep} every ${interval}` : `${value} ${name}`
  }).join(', ')
}

/**
 * @param {import('../../lib/types.js').Medium} medium
 * @returns {string} its schedule with the options
 */
export function describeScheduleOf({ schedule, scheduleLock, scheduleSkipsUnchanged }) {
  const options = [scheduleLock && `each locked for ${duration(seconds(scheduleLock))}`, scheduleSkipsUnchanged && 'only after changes']
  return [describeSchedule(schedule), ...options].filter(Boolean).join('; ')
}

/** @type {import('./edit.js').Dialog} */
export function changeSchedule({ name, schedule: current }) {
  const rules = rulesOf(current)
  const valuesOf = (/** @type {string} */ period) => rules.filter(([rule]) => rule === period).map(([, value]) => value).join(', ')
  return ask({
    title: `Schedule of ${name}`,
    note: 'How many versions to keep of each period. A schedule deletes only the versions that it took.',
    columns: true,
    fields: [
      ...periods.map(period => ({
        name: period, label: period[0].toUpperCase() + period.slice(1), value: valuesOf(period), optional: true, placeholder: 'none',
      })),
      { name: 'every', label: 'Other intervals', value: valuesOf('every'), optional: true, placeholder: 'such as 15m:8' },
    ],
    run: async values => {
      const counted = periods.map(period => [period, values[period].trim()]).filter(([, keep]) => keep && keep !== '0')
      const wrong = counted.find(([, keep]) => !/^\d+$/.test(keep))
      if (wrong) throw new UserError(`"${wrong[1]}" is not a number of ${wrong[0]} versions.`)
      const intervals = values.every.split(',').map(rule => ['every', rule.trim()]).filter(([, rule]) => rule)
      const schedule = [...counted, ...intervals].map(rule => rule.join('=')).join(',')
      await call('VersionService/SetSchedule', { name, schedule })
      toast(`Changed the schedule of ${name}.`, atoll('schedule', [name, schedule || 'none']))
    },
  })
}
