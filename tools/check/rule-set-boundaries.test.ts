import assert from 'node:assert/strict'
import test from 'node:test'
import { boundaryViolations } from './rule-set-boundaries.ts'

test('boundaryViolations reports chain-specific checks outside the folder of that chain', () => {
  for (const text of [
    "import { DEPOSIT } from '#ethereum/chain/op-stack/deposit.ts'",
    'if (rules.set !== ETHEREUM) return',
    'if (chain.ruleSet === 2) return',
    'if (transaction.type === 0x7e) return',
    'if (rules.chainId === 137n) return',
    "if ('bor' in config.json) return",
  ]) {
    assert.equal(boundaryViolations({ path: 'src/ethereum/evm/call/call.ts', text }).length, 1, text)
    assert.deepEqual(boundaryViolations({ path: 'src/ethereum/chain/bor/rule-set.ts', text }), [])
  }
})
