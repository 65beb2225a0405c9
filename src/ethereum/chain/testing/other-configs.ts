/** Genesis configs of OP stack and Polygon chains, for tests. */
import { BOR_FORKS, SHARED_FORKS } from '#ethereum/chain/bor/rule-set.ts'
import { OP_FORKS } from '#ethereum/chain/op-stack/forks.ts'

const atGenesis = (forks: readonly string[]) => Object.fromEntries(forks.map((fork) => [`${fork}Block`, 0]))
const TO_LONDON = atGenesis(
  'homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london'.split(' '),
)

/**
 * Builds an OP stack config.
 *
 * @param times activation times of Regolith and later forks; by default all up to Jovian are active from genesis
 */
export function opConfig(
  chainId: number,
  times: readonly number[] = OP_FORKS.slice(1, OP_FORKS.indexOf('karst')).map(() => 0),
): Record<string, unknown> {
  const own = Object.fromEntries(OP_FORKS.slice(1).map((fork, i) => [`${fork}Time`, times[i]]))
  return {
    chainId,
    ...TO_LONDON,
    ...atGenesis(['mergeNetsplit', 'bedrock']),
    terminalTotalDifficulty: 0,
    ...own,
    shanghaiTime: own['canyonTime'],
    cancunTime: own['ecotoneTime'],
    pragueTime: own['isthmusTime'],
    osakaTime: own['karstTime'],
    optimism: { eip1559Elasticity: 6, eip1559Denominator: 50, eip1559DenominatorCanyon: 250 },
  }
}

/**
 * Builds a Polygon config in which all forks are active from genesis.
 *
 * @param bor overrides for `config.bor`
 */
export function borConfig(chainId: number, bor: object = {}): Record<string, unknown> {
  return {
    chainId,
    ...TO_LONDON,
    ...atGenesis(SHARED_FORKS),
    bor: { ...atGenesis(BOR_FORKS), sprint: { 0: 16 }, ...bor },
  }
}
