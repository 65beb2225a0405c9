import assert from 'node:assert/strict'
import test from 'node:test'
import { validateApiKey } from '#cluster/control/client/api-keys.ts'
import { ineffectiveRules } from './key-command.ts'

test('a stored key whose denial matches nothing stays valid, and drover key names the right spelling', () => {
  const key = { denyMethods: ['txpool'] }
  assert.equal(validateApiKey('anonymous', key), undefined)

  const warnings = ineffectiveRules(
    new Map([
      ['anonymous', key],
      ['shop', { denyMethods: ['debug_*'] }],
    ]),
  )
  assert.equal(warnings.length, 1)
  assert.match(warnings[0] ?? '', /^API key anonymous: .*did you mean "txpool_\*"\?$/)
})
