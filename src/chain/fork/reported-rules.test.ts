import assert from 'node:assert/strict'
import test from 'node:test'
import { parseChainConfig } from './fork-schedule.ts'
import { withForks } from './later-forks.ts'
import { reportedConfig, reportedForks } from './reported-rules.ts'

const BLOBS = { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716 }
const MORE = { target: 10, max: 15, baseFeeUpdateFraction: 8_346_193 }
const PRAGUE = {
  activationTime: 0,
  chainId: '0x539',
  blobSchedule: BLOBS,
  precompiles: { KZG_POINT_EVALUATION: '0x0a' },
  systemContracts: {
    HISTORY_STORAGE_ADDRESS: '0x0000f90827f1c53a10cb7a02335b175320002935',
    DEPOSIT_CONTRACT_ADDRESS: '0x00000000219ab540356cbb839cbe05303d7705fa',
  },
}
const osakaAt = (activationTime: number, blobSchedule = BLOBS) => ({
  ...PRAGUE,
  activationTime,
  blobSchedule,
  precompiles: { ...PRAGUE.precompiles, P256VERIFY: '0x0100' },
})

function reported(current: object, ...later: readonly object[]) {
  const config = parseChainConfig(reportedConfig({ current }))
  return withForks(config, reportedForks([current, ...later], config, 0))
}

test('a reported fork is unknown if it adds an unrecognized name or shows no change', () => {
  const now = osakaAt(500)
  const named = { ...osakaAt(900, MORE), precompiles: { ...now.precompiles, FALCON: '0x12' } }
  assert.deepEqual(reported(now).unknownForks, [])
  for (const next of [named, osakaAt(900)])
    assert.deepEqual(reported(now, next, osakaAt(2_000, MORE)).unknownForks, [
      { key: 'unnamedTime', at: 900 },
    ])
})

test('rules derived from eth_config match the chain before and after its next forks', () => {
  const next = osakaAt(1_000)
  const { chainId, rulesAt } = reported(PRAGUE, next, osakaAt(2_000, MORE))
  assert.equal(chainId, 1_337n)
  const at = (timestamp: number) => {
    const { fork, blob, depositContract } = rulesAt(1, timestamp)
    assert.ok(depositContract)
    return [fork, blob?.max]
  }
  assert.deepEqual(
    [at(999), at(1_000), at(2_000)],
    [
      ['prague', 9],
      ['osaka', 9],
      ['osaka', 15],
    ],
  )
  const alone = reported(PRAGUE, next, next).rulesAt(1, 2_000)
  assert.deepEqual([alone.fork, alone.blob?.max], ['osaka', 9])
})

test('reportedConfig assigns changed blob parameters to the current fork', () => {
  const { rulesAt } = parseChainConfig(
    reportedConfig({ current: osakaAt(500, MORE), next: null, last: null }),
  )
  assert.deepEqual([rulesAt(1, 0).fork, rulesAt(1, 900).blob?.max], ['osaka', 15])
})

test('reportedConfig rejects rules from before Cancun', () => {
  const current = { ...PRAGUE, precompiles: {}, systemContracts: {} }
  assert.throws(() => reportedConfig({ current, next: null, last: null }), {
    code: 'chain/unsupported-rules',
  })
})
