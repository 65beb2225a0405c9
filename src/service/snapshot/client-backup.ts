/** Creates and verifies backups of a node's data directory. */
import { createSocketClient } from '#runtime/client-address.ts'
import { backUpClient, runShell } from './client-files.ts'
import { clientOptions } from '#options/roles/master.ts'
import { Fault } from '#lib/fault.ts'
import { floorOptions } from '#io/storage/disk-floor.ts'
import { createHttpClient } from '#io/node/http/client.ts'
import { silent } from '#io/logger.ts'
import { openScope } from '#lib/scope.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { lockForWriting } from '#snapshot/repository/lock.ts'
import { blobsOfClient } from '#snapshot/repository/prune.ts'
import { type ClientBackup, inParallel } from '#snapshot/repository/repository.ts'
import { chunkName } from '#store/chunks/manifest.ts'
import { commonOptions, type SnapshotTask } from './task.ts'
import type { OptionValues } from '#lib/options.ts'

const REQUEST_TIMEOUT_MS = 10_000

/** Options of `drover snapshot client`. */
export const backupOptions = {
  ...clientOptions,
  clientPath: {
    ...clientOptions.clientPath,
    required: true,
    help: 'Data directory of the node',
  },
  clientUrl: {
    flag: 'client',
    type: 'text',
    address: 'client',
    secret: 'url',
    value: 'url',
    group: 'Node',
    help: 'Query this node for its head before stopping it, so that the feed is retained from that block (default: assume that it is synced)',
  },
  clientStop: {
    flag: 'client-stop',
    type: 'text',
    value: 'command',
    group: 'Node',
    help: 'Shell command that stops the node cleanly and waits for it to exit',
  },
  ...commonOptions,
  ...floorOptions,
} as const

/** Stops the node, copies its files, starts it again, and publishes the backup once it is verified. */
export async function createClientBackup(values: OptionValues<typeof backupOptions>, task: SnapshotTask) {
  const { clientPath, clientName: name, clientStop, clientStart } = values
  const { repository } = task
  await using lock = await lockForWriting(repository, task)
  const head = values.clientUrl === undefined ? undefined : await fetchHead(values.clientUrl, name, task)
  const takenAtMs = Date.now()
  let files: ClientBackup['files']
  try {
    if (clientStop !== undefined) await runShell(clientStop)
    files = await backUpClient(clientPath, task)
  } finally {
    if (clientStart !== undefined) await runShell(clientStart)
  }
  const downtimeMs = Date.now() - takenAtMs
  await verifyClientBackup({ files }, task).catch(async (error: unknown) => {
    // Delete the damaged chunk, or the next backup would reuse it.
    if (error instanceof Fault && error.detail['hash'])
      await repository.first.remove(chunkName(String(error.detail['hash'])))
    throw error
  })
  const backup = await lock.confirm(
    () => blobsOfClient({ files }),
    () => repository.publish('clients', { name, takenAtMs, head, files }),
  )
  return { backup, downtimeMs }
}

/**
 * Queries the node for its chain ID and head.
 *
 * @throws Fault snapshot/client if backups with this name belong to another chain, master/client-*
 */
async function fetchHead(url: string, name: string, task: SnapshotTask): Promise<ClientBackup['head']> {
  await using scope = openScope('client')
  const http = createHttpClient()
  scope.defer(() => http.close())
  const client = createExecutionClient(
    { url, timeoutMs: REQUEST_TIMEOUT_MS },
    { ...task, http, webSocket: createSocketClient(), log: silent },
  )
  scope.spawn('connect', (signal) => client.run(() => {}, signal))
  for (
    const untilMs = task.clock.nowMs() + REQUEST_TIMEOUT_MS;
    !client.connected() && task.clock.nowMs() < untilMs;
  )
    await task.clock.sleep(20)
  const chainId = String(BigInt(String(await client.call('eth_chainId', []))))
  const { number, timestamp } = (await client.call('eth_getBlockByNumber', ['latest', false])) as Record<
    string,
    string
  >
  const { found } = await task.repository.list('clients')
  if (found.some((backup) => backup.name === name && (backup.head?.chainId ?? chainId) !== chainId))
    throw new Fault(
      'snapshot/client',
      `the existing backups named "${name}" belong to another chain: use a separate --snapshots for each chain`,
    )
  return { chainId, number: Number(number), atMs: 1_000 * Number(timestamp) }
}

/** Verifies a node backup by reading all of its chunks. @throws Fault snapshot/damaged, snapshot/storage */
export function verifyClientBackup(
  backup: Pick<ClientBackup, 'files'>,
  { repository, step }: SnapshotTask,
): Promise<void> {
  const blobs = blobsOfClient(backup)
  return inParallel(blobs.entries(), ([i, blob]) =>
    step('verifying the node backup', i / blobs.length).then(() => repository.get(blob)),
  )
}
