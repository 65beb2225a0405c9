import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { CONDITIONS, type ConditionCode } from '#base/telemetry/condition-table.ts'
import { ALERT_NAMES, ALERTS } from './alerts.ts'
import { causesOf, CONDITION_ALERTS } from './causes.ts'

const ALERTS_MAX = 30

test(`the rules file has one rule for each alert, and at most ${ALERTS_MAX}`, () => {
  const rules = readFileSync(new URL('../../deploy/prometheus/drover.rules.yml', import.meta.url), 'utf8')
  assert.deepEqual(rules.match(/(?<=- alert: )\w+/g), ALERT_NAMES)
  assert.ok(ALERT_NAMES.length <= ALERTS_MAX, 'add the cause to the alert that asks for the same action')
})

test('every alert has causes, each with a code of its own', () => {
  for (const name of ALERT_NAMES) {
    const codes = causesOf(name).map(({ code }) => code)
    assert.notDeepEqual(codes, [], name)
    assert.deepEqual(codes, [...new Set(codes)], name)
  }
})

test('a condition that is an error pages, and one that is a warning has an alert', () => {
  for (const code of Object.keys(CONDITIONS) as ConditionCode[]) {
    const entry = CONDITION_ALERTS[code]
    const severity = entry === 'none' ? entry : ALERTS[entry.alert].severity
    if (CONDITIONS[code].level === 'error') assert.equal(severity, 'critical', code)
    if (CONDITIONS[code].level === 'warn') assert.notEqual(severity, 'none', code)
  }
})

test('no alert pages for a fault that passes within 15 seconds', () => {
  const hasty = ALERT_NAMES.filter(
    (name) => ALERTS[name].severity === 'critical' && ALERTS[name].forSeconds < 15,
  )
  assert.deepEqual(hasty, [])
})
