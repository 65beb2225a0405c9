/** Measures a profile's empty, usual and full blocks, and what they add to each store and to the feed. */
import { join } from 'node:path'
import { localStorePath } from '#service/master/local-store-path.ts'
import { STATE_TABLES } from '#store/initialise.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { CHAIN_TABLES } from '#store/retained-blocks.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { metricOf } from '#test/bench/workload/deployment.ts'
import { type Measured, measurePhase } from './costs.ts'
import { checkForecast } from './forecast.ts'
import type { Profile } from './profiles.ts'
import { type Plan, Rig } from './rig.ts'

export async function measureProfile(profile: Profile, plan: Plan): Promise<Measured> {
  // A store merges its diff layers in runs of 16, once 16 newer ones lie above. The usual blocks get two merges.
  const script = {
    'warm-up': { blocks: 32, transactions: profile.usual },
    usual: { blocks: 32, transactions: profile.usual },
    full: { blocks: 6, transactions: profile.full },
    'last merges': { blocks: 32, transactions: 0 },
    empty: { blocks: 32, transactions: 0 },
  }
  await using stack = new AsyncDisposableStack()
  const rig = await Rig.start({ profile, script }, plan, stack)
  await rig.follow('warm-up')

  const measure = async (name: keyof typeof script): Promise<BenchRow> => {
    const before = await usedBytes(rig, profile)
    const row = await measurePhase(rig, name, profile)
    const growth = Object.entries(await usedBytes(rig, profile)).map(([store, bytes]) => {
      return [`${store}DiskKb`, (bytes - (before[store] ?? 0)) / script[name].blocks / 1e3]
    })
    return { ...row, ...Object.fromEntries(growth) }
  }
  const usual = await measure('usual')
  const { rows, violations = [] } = await checkForecast(rig.deployment, usual)
  const full = await measure('full')

  // Let the stores merge the earlier blocks first, so that the empty ones show only the fixed cost.
  await rig.follow('last merges')
  return { rows: [usual, ...rows, full, await measure('empty')], violations }
}

async function usedBytes(rig: Rig<string>, { path }: Profile): Promise<Record<string, number>> {
  const { deployment, members } = rig
  return {
    replica: await storeBytes(deployment.dirOf(members.replica)),
    ...(path === 'listed' && {
      master: await storeBytes(localStorePath({ dataPath: deployment.dirOf(members.master) })),
    }),
    feed: await metricOf(members.feed, 'drover_feed_host_log_size_bytes'),
  }
}

/** Returns the size of a store's pages in use. Its file also has free pages, whose number does not keep growing. */
async function storeBytes(dataDir: string): Promise<number> {
  const kv = openLmdb({ path: join(dataDir, 'store'), mode: 'reader', durable: false, access: 'random' })
  try {
    return [...CHAIN_TABLES, ...STATE_TABLES].reduce((sum, table) => sum + kv.bytes(table), 0)
  } finally {
    await kv.close()
  }
}
