/**
 * A refresh starts the next generation alongside the served one, and switches the gateways to it.
 *
 * The operator's supervisor owns the new processes, so they survive if this command is killed. Every step is
 * idempotent, and the new feed's address identifies the refresh, so running the command again resumes it.
 */
import { clientOptions } from '#options/roles/control.ts'
import { waitUntilSynced } from './children.ts'
import { runShell } from './client-files.ts'
import { createProgressCallback, printLine } from './progress.ts'
import { parseFeedName } from '#gateway/group/feeds.ts'
import { readGroup, switchFeed } from '#gateway/group/store.ts'
import { addGeneration, CONFIG, parseGenerations } from '#control/client/cluster-config.ts'
import { Fault } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import type { Control } from '#control/control.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { gatewayGroupOptions } from '#gateway/group/options.ts'

export const refreshOptions = {
  newFeed: {
    flag: 'new-feed',
    type: 'text',
    address: 'feed',
    required: true,
    value: 'address',
    help: 'Feed of the new generation',
  },
  start: {
    flag: 'start',
    type: 'text',
    required: true,
    value: 'command',
    help: 'Idempotent shell command that starts the processes of $DROVER_GENERATION and returns',
  },
  stop: {
    flag: 'stop',
    type: 'text',
    value: 'command',
    help: 'Shell command that stops the old generation after the switch (default: leave it running)',
  },
  readyUrls: {
    flag: 'ready',
    type: 'list',
    address: 'replica',
    default: '',
    value: 'url,...',
    help: 'HTTP addresses of new replicas that must be ready and fully synced before the switch (default: any one replica at the head)',
  },
  agree: {
    flag: 'master-quorum',
    type: 'integer',
    min: 1,
    value: 'n',
    help: 'Master quorum of the new generation (default: that of the served generation, or 1)',
  },
  group: { ...gatewayGroupOptions.group, help: 'Gateway group to switch' },
  timeoutMs: {
    flag: 'timeout',
    type: 'duration',
    default: '1d',
    min: 1,
    max: 14 * 86_400_000,
    help: 'How long to wait for the new replicas, and then for the switch',
  },
  ...clientOptions,
} as const satisfies OptionTable

type Values = OptionValues<typeof refreshOptions>

/** Performs a refresh, or resumes an interrupted one. @throws Fault switch/*, control/* */
export async function refresh(values: Values, control: Control): Promise<void> {
  const { cluster, old, generation, feeds, agree } = await prepareGeneration(values, control)
  const variablesOf = (number: number) => ({
    DROVER_CONTROL: values.control,
    DROVER_CLUSTER: cluster,
    DROVER_GENERATION: `${number}`,
    DROVER_FEED: feeds.get(number)?.feed ?? values.newFeed,
  })
  printLine(`starting generation ${generation} alongside ${old}, with --master-quorum ${agree}`)
  await runShell(values.start, variablesOf(generation))
  const step = createProgressCallback(AbortSignal.timeout(values.timeoutMs))
  for (const url of values.readyUrls) await waitUntilSynced(url, step, `${cluster}/${generation}`)
  const onWaiting = (reason: string): void => printLine(`waiting: ${reason}`)
  const { feed } = await switchFeed(
    { ...values, cluster, generation },
    { control, clock: createClock(), onWaiting },
  )
  printLine(`switch complete: the gateways serve ${feed}`)
  if (values.stop !== undefined) await runShell(values.stop, variablesOf(old))
}

/**
 * Adds the new generation to the control store, unless an earlier run already has.
 *
 * @throws Fault switch/no-group, control/*
 */
async function prepareGeneration({ group, newFeed, agree }: Values, control: Control) {
  const { record } = await readGroup(control, group)
  if (record === undefined)
    throw new Fault(
      'switch/no-group',
      `no gateway has served in group "${group}": start the gateways with this --control`,
    )
  const { cluster, generation: served } = parseFeedName(record.floor.feed)
  const { plans: feeds } = parseGenerations((await control.list(CONFIG)).items)
  const plan = feeds.get(served)
  if (plan === undefined)
    throw new Fault(
      'control/invalid',
      `served generation ${served} is missing from the control store: add its feed with drover control generation add`,
    )
  const [earlier, next = { feed: newFeed, agree: agree ?? plan.agree }] =
    [...feeds].find(([, { feed }]) => feed === newFeed) ?? []
  if (agree !== undefined && agree !== (next.agree ?? 1))
    throw new Fault(
      'control/invalid',
      `generation ${earlier} already uses this feed with --master-quorum ${next.agree ?? 1}, which cannot be changed: choose another --new-feed`,
    )
  const generation = earlier ?? (await addGeneration(control, next))
  const key = `groups/${group}/before/${generation}`
  if (generation > served) await control.write([{ key, value: `${served}` }])
  const old = generation >= served ? await control.get(key) : undefined
  if (old === undefined)
    throw new Fault(
      'control/invalid',
      `${newFeed} already belongs to generation ${generation}, and generation ${served} is being served: choose another --new-feed`,
    )
  return { cluster, old: Number(old.value), generation, feeds, agree: next.agree ?? 1 }
}
