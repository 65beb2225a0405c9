/**
 * Provides a replica's chain config. It starts from the genesis file, from this release's built-in config
 * (*preset*) for a public chain, or from the config in the feed's first record. It then adds the forks that
 * masters have reported since. The config is loaded lazily, because an RPC thread starts before its store
 * exists.
 */
import {
  isEthereumConfig,
  parseChainConfig,
  withoutUntestedRules,
} from '#ethereum/chain/fork/fork-schedule.ts'
import { parseConfigText } from '#ethereum/chain/fork/genesis-file.ts'
import { presetOf } from '#ethereum/chain/fork/presets.ts'
import type { ChainConfig, ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { Fault } from '#base/lib/fault.ts'
import type { StoreIdentity } from './identity.ts'
import { withForks } from '#ethereum/chain/fork/later-forks.ts'
import type { SharedStatus } from './progress/shared-status.ts'
import type { Store } from './store.ts'

/**
 * Creates a `ChainConfig` that follows the store, and reloads whenever the stored forks change.
 *
 * Its members throw Fault store/no-rules if the store was created from a genesis file and `given` is
 * undefined.
 *
 * @param given the config from the genesis file
 */
export function storedConfig(
  given: ChainConfig | undefined,
  store: () => Pick<Store, 'identity' | 'forks'> | undefined,
  sharedStatus: Pick<SharedStatus, 'forksRevision'>,
): ChainConfig {
  // Cache the configs until the applier reports that the stored forks have changed.
  let read: { readonly revision: number; readonly config: ChainConfig; executed?: ChainConfig } | undefined
  const configWith = (forks: readonly ScheduledFork[]): ChainConfig =>
    withoutUntestedRules(withForks(given ?? initialConfig(store()?.identity()), forks))
  const current = (): NonNullable<typeof read> => {
    const revision = sharedStatus.forksRevision()
    if (read?.revision !== revision) read = { revision, config: configWith(store()?.forks() ?? []) }
    return read
  }
  const config = (): ChainConfig => current().config

  // Build the config for `executedRulesAt`, which returns the rules under which a master has executed a
  // block. It uses the nearest rules after a fork even while some master does not trust them. These are the
  // master's rules too, because a master sets `isTrusted`, to true or false, only for a fork that is unknown
  // to it or untested.
  const asTrusted = (fork: ScheduledFork): ScheduledFork =>
    fork.isTrusted === false ? { ...fork, isTrusted: true } : fork
  const executed = (): ChainConfig =>
    (current().executed ??= configWith((store()?.forks() ?? []).map(asTrusted)))

  return {
    get json() {
      return config().json
    },
    get unknownForks() {
      return config().unknownForks
    },
    get noRules() {
      return config().noRules
    },
    get chainId() {
      return (given ?? read?.config ?? config()).chainId
    },
    get schedule() {
      return config().schedule
    },
    rulesAt: (number, timestamp) => config().rulesAt(number, timestamp),
    simulatedRules: (block) => config().simulatedRules(block),
    executedRulesAt: (number, timestamp) => executed().rulesAt(number, timestamp),
  }
}

/**
 * Returns the config to which a replica adds the announced forks.
 *
 * @throws Fault store/no-rules
 */
export function initialConfig(
  identity: Pick<StoreIdentity, 'chainConfig' | 'genesisHash'> | undefined,
): ChainConfig {
  if (identity?.chainConfig === undefined)
    throw new Fault(
      'store/no-rules',
      'the store was created from a genesis file: pass the same file with --genesis',
    )

  // Use a preset only if it is one of Ethereum's, because release 0.3.0 has no others. Masters announce forks
  // relative to this config, so all releases must agree on it.
  const preset = presetOf(identity.genesisHash)
  return preset && isEthereumConfig(preset) ? parseChainConfig(preset) : parseConfigText(identity.chainConfig)
}
