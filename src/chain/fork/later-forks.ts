/**
 * Forks that are scheduled after a cluster has begun. A feed or a genesis file keeps the config that it was
 * created with. Masters learn later forks from their clients and report them in their beats. Each process
 * adds these forks to that config.
 */
import { type JsonObject, jsonObject } from '#chain/codec/json-fields.ts'
import { blobParameters } from '#chain/ethereum/blob-schedule.ts'
import { ethereumFamily } from '#chain/ethereum/schedule.ts'
import { faultCode } from '#lib/fault.ts'
import { forksIn, parseChainConfig, scheduledValuesIn } from './fork-schedule.ts'
import { type ChainConfig, hasReached, type ScheduledFork } from './rules.ts'

/**
 * Keys for forks from `eth_config`, which has no names. A named fork at the same time replaces a nameless
 * one.
 */
export const NAMELESS = { blobs: 'bpoTime', unknown: 'unnamedTime' } as const

/**
 * The forks that a config schedules after a block. Ethereum's block-number forks count as passed on every
 * chain.
 * @throws Fault chain/malformed
 */
export function forksAfter(
  json: JsonObject,
  block: { readonly number: number; readonly timestamp: number },
): ScheduledFork[] {
  const blobs = jsonObject(json['blobSchedule'] ?? {}, 'config.blobSchedule')
  const isHistory = (key: string): boolean => key.endsWith('Block') && ethereumFamily.forkKeys.includes(key)
  return [...forksIn(json), ...scheduledValuesIn(json)]
    .filter((fork) => !hasReached(block, fork) && !isHistory(fork.key))
    .map((fork) => {
      const name = fork.key.replace(/Time$/, '')
      return blobs[name] ? { ...fork, blob: blobParameters(blobs[name], name) } : fork
    })
}

/**
 * If two forks have the same name, the later one in the list wins. If the resulting config is malformed, the
 * new forks count as unknown.
 */
export function withForks(config: ChainConfig, forks: readonly ScheduledFork[]): ChainConfig {
  if (forks.length === 0) return config
  const withKey = (key: string) => forks.filter((fork) => fork.key === key).sort((a, b) => a.at - b.at)
  const nameless = [...withKey(NAMELESS.blobs), ...withKey(NAMELESS.unknown)]
  const named = forks.filter((fork) => !nameless.includes(fork))
  try {
    return parseChainConfig(nameless.reduce(addNameless, named.reduce(add, config.json)))
  } catch (thrown) {
    if (faultCode(thrown) !== 'chain/malformed') throw thrown
    const unusable = forks
      .filter(({ key, at }) => config.json[key] !== at)
      .map(({ key, at }) => [`incomplete ${key}`, at])
    return parseChainConfig({ ...config.json, ...Object.fromEntries(unusable) })
  }
}

/** The config without the forks after a block. Those may still be moved or cancelled. */
export function configUpTo(
  json: JsonObject,
  block: { readonly number: number; readonly timestamp: number },
): JsonObject {
  return forksAfter(json, block).reduce((rest, fork) => withValue(rest, pathOf(fork), undefined), json)
}

/** Only mainnet's total difficulty is rounded. This is harmless, because it is only compared with zero. */
export function configText(value: JsonObject | readonly ScheduledFork[]): string {
  return JSON.stringify(value, (_, field: unknown) => (typeof field === 'bigint' ? Number(field) : field))
}

/** `osakaTime 1764798551`, for logs. */
export function describeFork({ key, at }: ScheduledFork): string {
  return `${key} ${at}`
}

function add(json: JsonObject, fork: ScheduledFork): JsonObject {
  const { key, at, blob, value = at } = fork
  const added = withValue(json, pathOf(fork), value)
  return blob === undefined ? added : withValue(added, `blobSchedule.${key.replace(/Time$/, '')}`, blob)
}

function addNameless(json: JsonObject, fork: ScheduledFork): JsonObject {
  const times = forksIn(json).filter(({ key }) => key.endsWith('Time'))
  if (times.some(({ key, at }) => at === fork.at || key === fork.key)) return json
  const last = Math.max(0, ...times.map(({ key }) => Number(/^bpo(\d+)/.exec(key)?.[1] ?? 0)))
  return add(json, fork.key === NAMELESS.blobs ? { ...fork, key: `bpo${last + 1}Time` } : fork)
}

function pathOf({ key, at, value }: ScheduledFork): string {
  return value === undefined ? key : key.replace(/Block$/, `.${at}`)
}

function withValue(json: JsonObject, path: string, value: unknown): JsonObject {
  const [key = '', ...inner] = path.split('.')
  return {
    ...json,
    [key]: inner.length === 0 ? value : withValue(jsonObject(json[key] ?? {}, key), inner.join('.'), value),
  }
}
