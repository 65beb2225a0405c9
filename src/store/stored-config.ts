/**
 * A replica's rules. They begin with a genesis file, with this release's config of a public chain, or with the config in
 * the feed's first record. Forks that masters have told since are added. They are read when they are first asked for,
 * because an answer thread begins before its store is there.
 */
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'
import { parseConfigText } from '#chain/fork/genesis-file.ts'
import { presetOf } from '#chain/fork/presets.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import { Fault } from '#lib/fault.ts'
import type { StoreIdentity } from './identity.ts'
import { withForks } from '#chain/fork/later-forks.ts'
import type { Board } from './progress/shared-status.ts'
import type { Store } from './store.ts'

/**
 * Its members throw Fault store/no-rules where the store began with a genesis file, and none is given.
 * @param given the config of the genesis file
 */
export function storedConfig(
  given: ChainConfig | undefined,
  store: () => Pick<Store, 'identity' | 'forks'> | undefined,
  board: Pick<Board, 'forksRevision'>,
): ChainConfig {
  let read: { readonly revision: number; readonly config: ChainConfig } | undefined
  const config = (): ChainConfig => {
    const revision = board.forksRevision()
    if (read?.revision !== revision)
      read = {
        revision,
        config: withForks(given ?? firstConfig(store()?.identity()), store()?.forks() ?? []),
      }
    return read.config
  }
  return {
    get json() {
      return config().json
    },
    get unknownForks() {
      return config().unknownForks
    },
    get chainId() {
      return (given ?? read?.config ?? config()).chainId
    },
    get schedule() {
      return config().schedule
    },
    rulesAt: (number, timestamp) => config().rulesAt(number, timestamp),
    pretendedRules: (block) => config().pretendedRules(block),
  }
}

function firstConfig(identity: StoreIdentity | undefined): ChainConfig {
  if (identity?.chainConfig === undefined)
    throw new Fault('store/no-rules', 'the store was made with a genesis file: give the same one (--genesis)')
  const preset = presetOf(identity.genesisHash)
  return preset ? parseChainConfig(preset) : parseConfigText(identity.chainConfig)
}
