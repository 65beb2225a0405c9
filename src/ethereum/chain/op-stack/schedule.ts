/** Parses the fork schedule of an OP stack chain from a genesis `config` in op-geth's format. */
import { jsonBigint, type JsonObject, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import { activationOf } from '#ethereum/chain/fork/activation.ts'
import type { BlobParameters, ChainConfig, ChainFamily, Rules } from '#ethereum/chain/fork/rules.ts'
import { Fault } from '#base/lib/fault.ts'
import { EVM_OF, isAtLeast, OP_FORKS, type OpFork } from './forks.ts'
import { type OpParameters, opRuleSet } from './rule-set.ts'

/** Each timestamp-based Ethereum fork activates together with an OP stack fork. op-reth needs only the latter's key. */
const PAIRED_FORKS: Readonly<Record<string, string>> = {
  shanghaiTime: 'canyonTime',
  cancunTime: 'ecotoneTime',
  pragueTime: 'isthmusTime',
  osakaTime: 'karstTime',
}
/**
 * Lagoon, first called Interop, refunds gas after execution. Base's forks add precompiles with state. Many of their
 * blocks execute under the earlier rules all the same.
 */
const WITHOUT_RULE_SET = /^(lagoonTime$|interopTime$|base\.)/
/** Headers have the blob fields, but blocks have no blobs and BLOBBASEFEE returns 1. */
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
    const own = PAIRED_FORKS[key]
    // Base has Osaka without Karst, and on its built-in chains reth names no OP stack fork after Regolith.
    return own === undefined
      ? WITHOUT_RULE_SET.test(key)
      : activationOf(json, key) !== activationOf(json, own)
  },
  // A rule set for Base would be a second implementation of its token standard.
  endsRules: (key) => key.startsWith('base.'),
  read,
}

function read(json: JsonObject): ChainConfig {
  const chainId = jsonBigint(json['chainId'], 'config.chainId')
  const bedrock = activationOf(json, 'bedrockBlock') ?? 0
  const forks = OP_FORKS.flatMap((fork) => {
    const at = fork === 'bedrock' ? 0 : activationOf(json, `${fork}Time`)
    if (at === undefined) return []
    const set = opRuleSet(fork, parametersAt(fork, json))
    return [
      {
        at,
        rules: { chainId, fork: EVM_OF[fork], set, ...(isAtLeast(fork, 'ecotone') && { blob: NO_BLOBS }) },
      },
    ]
  })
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
  // op-reth keeps the first denominator if there is no second.
  const hasCanyonDenominator = isAtLeast(fork, 'canyon') && own['eip1559DenominatorCanyon'] != null
  return {
    elasticity: positive('eip1559Elasticity'),
    denominator: positive(hasCanyonDenominator ? 'eip1559DenominatorCanyon' : 'eip1559Denominator'),
    canyonTime: activationOf(json, 'canyonTime'),
  }
}
