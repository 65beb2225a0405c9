/** Parses the fork schedule of an OP stack chain from a genesis `config` in op-geth's format. */
import { jsonBigint, type JsonObject, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import { activationOf } from '#ethereum/chain/fork/activation.ts'
import type { BlobParameters, ChainConfig, ChainFamily, Rules } from '#ethereum/chain/fork/rules.ts'
import { Fault } from '#base/lib/fault.ts'
import { EVM_OF, isAtLeast, OP_FORKS, type OpFork } from './forks.ts'
import { type OpParameters, opRuleSet } from './rule-set.ts'

/**
 * The OP stack fork with which each timestamp-based Ethereum fork activates. op-reth needs only the OP stack
 * fork's key.
 */
const PAIRED_FORKS: Readonly<Record<string, string>> = {
  shanghaiTime: 'canyonTime',
  cancunTime: 'ecotoneTime',
  pragueTime: 'isthmusTime',
  osakaTime: 'karstTime',
}
/**
 * Matches the forks whose rules this release lacks. Lagoon, first called Interop, refunds gas after
 * execution, and Base's forks add precompiles with state. They must be listed so that they are never taken
 * for harmless, because many of their blocks still execute correctly under the earlier rules.
 */
const WITHOUT_RULE_SET = /^(lagoonTime$|interopTime$|base\.)/
/**
 * The blob parameters from Ecotone on. Headers have the blob fields, but blocks have no blobs and BLOBBASEFEE
 * returns 1.
 */
const NO_BLOBS: BlobParameters = { target: 0, max: 0, baseFeeUpdateFraction: 1n }

export const opStackFamily: ChainFamily = {
  forkKeys: [
    ...ethereumFamily.forkKeys.filter((key) => key.endsWith('Block')),
    ...Object.keys(PAIRED_FORKS),
    'bedrockBlock',
    'deltaTime', // changes only the batches on L1
    ...OP_FORKS.map((fork) => `${fork}Time`),
  ],
  untestedKeys: ['karstTime'],
  parameterKeys: ['eip1559Elasticity', 'eip1559Denominator', 'eip1559DenominatorCanyon'],
  lacksRules(key, json) {
    const paired = PAIRED_FORKS[key]
    if (paired === undefined) return WITHOUT_RULE_SET.test(key)

    // Drover has no rules for an Ethereum fork unless it activates together with its OP stack fork. There are
    // two known cases in which it does not: Base has Osaka without Karst, and for its built-in chains reth
    // reports no OP stack fork after Regolith.
    return activationOf(json, key) !== activationOf(json, paired)
  },
  // No release is meant to support Base's own forks, because that would take a second implementation of its token standard.
  endsRules: (key) => key.startsWith('base.'),
  read,
}

function read(json: JsonObject): ChainConfig {
  const chainId = jsonBigint(json['chainId'], 'config.chainId')
  const bedrock = activationOf(json, 'bedrockBlock') ?? 0

  const forks: { readonly at: number; readonly rules: Rules }[] = []
  for (const fork of OP_FORKS) {
    const at = fork === 'bedrock' ? 0 : activationOf(json, `${fork}Time`)
    if (at === undefined) continue

    const set = opRuleSet(fork, parametersAt(fork, json))
    const rules = { chainId, fork: EVM_OF[fork], set, ...(isAtLeast(fork, 'ecotone') && { blob: NO_BLOBS }) }
    forks.push({ at, rules })
  }

  const rulesAt = (number: number, timestamp: number): Rules => {
    const found = number < bedrock ? undefined : forks.findLast(({ at }) => timestamp >= at)
    if (found !== undefined) return found.rules
    throw new Fault('chain/unknown-fork', `blocks before bedrockBlock ${bedrock} are not supported`)
  }

  const blocks = opStackFamily.forkKeys.flatMap((key) =>
    key.endsWith('Block') ? (activationOf(json, key) ?? []) : [],
  )
  return {
    json,
    chainId,
    unknownForks: [],
    rulesAt,
    schedule: { blocks: [...new Set(blocks)].sort((a, b) => a - b), times: forks.map(({ at }) => ({ at })) },
    simulatedRules: ({ number, timestamp }) => rulesAt(number, timestamp),
  }
}

function parametersAt(fork: OpFork, json: JsonObject): OpParameters {
  const own = jsonObject(json['optimism'], 'config.optimism')
  const positive = (key: string): bigint => {
    const value = jsonBigint(own[key], `config.optimism.${key}`)
    if (value === 0n) throw new Fault('chain/malformed', `config.optimism.${key} must not be 0`)
    return value
  }

  // Keep the original denominator after Canyon if the config has none for Canyon, as op-reth does.
  const hasCanyonDenominator = isAtLeast(fork, 'canyon') && own['eip1559DenominatorCanyon'] != null
  return {
    elasticity: positive('eip1559Elasticity'),
    denominator: positive(hasCanyonDenominator ? 'eip1559DenominatorCanyon' : 'eip1559Denominator'),
    canyonTime: activationOf(json, 'canyonTime'),
  }
}
