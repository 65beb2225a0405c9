/** What must hold for every entry of `TIME_FORKS`, so that a new fork needs no other list. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { checkForkOrder } from '#ethereum/chain/ethereum/schedule.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { agreeWithReport } from './agreement.ts'
import { parseChainConfig } from './fork-schedule.ts'
import { configAtFork, parseReport, precompilesOf, systemContractsOf } from './reported-rules.ts'
import { TIME_FORKS } from './rules.ts'

const AT = 100
const genesis = { hash: `0x${'11'.repeat(32)}` as Header['hash'], timestamp: 0 }

for (const [i, fork] of TIME_FORKS.entries())
  test(`${fork} activates by its key alone, and agrees with the eth_config of a node that has it`, () => {
    const json = { ...configAtFork(fork, 7), [`${fork}Time`]: AT }
    checkForkOrder(json)
    const config = parseChainConfig(json)
    assert.equal(config.rulesAt(1, AT - 1).fork, TIME_FORKS[i - 1] ?? 'merge')
    const addresses = { precompiles: precompilesOf({ fork }), systemContracts: systemContractsOf({ fork }) }
    const report = parseReport({ current: { activationTime: AT, chainId: '0x7', ...addresses } })
    const agreement = agreeWithReport(config, report, { genesis, history: 'trusted' })
    assert.equal('config' in agreement ? agreement.config.rulesAt(1, AT).fork : agreement.difference, fork)
  })
