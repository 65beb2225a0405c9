/** `drover snapshot client`: keeps the folder of an execution client with the snapshots. */
import { defineCommand } from '#cli/command/command.ts'
import { copyClient, runShell } from '#cli/process/snapshots/client-files.ts'
import { clientOptions } from '#cli/process/snapshots/master.ts'
import { say, sizeText, timeText } from '#cli/process/snapshots/steps.ts'
import { Fault } from '#kernel/fault.ts'
import { lockRepository } from '#roles/snapshots/repository/lock.ts'
import { blobsOfClient } from '#roles/snapshots/repository/prune.ts'
import { type ClientCopy, inParallel } from '#roles/snapshots/repository/repository.ts'
import { bytesOf, chunkName } from '#state/chunks/manifest.ts'
import { commonOptions, runRounds, shortId, type Task } from './task.ts'

export const clientCommand = defineCommand({
  name: 'snapshot client',
  summary: "copies an execution client's folder after a clean stop",
  text: `
Stops the client, copies its folder without its keys, starts it again, and verifies the copy. Run it under a lease, so that another client serves meanwhile.
  drover maintain --master http://127.0.0.1:8640 -- drover snapshot client --snapshots ./snapshots \\
    --client-data /var/lib/geth --client-stop 'systemctl stop geth' --client-start 'systemctl start geth'`,
  options: {
    ...clientOptions,
    clientPath: { ...clientOptions.clientPath, required: true, help: "the execution client's folder" },
    clientStop: {
      flag: 'client-stop',
      type: 'text',
      value: 'COMMAND',
      help: 'shell command that stops the client cleanly, and returns when it has ended',
    },
    ...commonOptions,
  },
  run: ({ values }) =>
    runRounds(values, async (task) => {
      const { clientPath, clientName: name, clientStop, clientStart } = values
      const { repository } = task
      await using lock = await lockRepository(repository.first, 'write', task)
      const takenAtMs = Date.now()
      let files: ClientCopy['files']
      try {
        if (clientStop !== undefined) await runShell(clientStop)
        files = await copyClient(clientPath, task)
      } finally {
        if (clientStart !== undefined) await runShell(clientStart)
      }
      const awayMs = Date.now() - takenAtMs
      await verifyClient({ files }, task).catch(async (thrown: unknown) => {
        // Or the next copy would rely on the same chunk.
        if (thrown instanceof Fault && thrown.detail['hash'])
          await repository.first.remove(chunkName(String(thrown.detail['hash'])))
        throw thrown
      })
      lock.check()
      const copy = await repository.publish('clients', { name, takenAtMs, files })
      say(
        `copy ${shortId(copy)} of the client is verified: ${files.length} files, ${sizeText(bytesOf(blobsOfClient(copy)))} (copied in ${timeText(awayMs)})`,
      )
    }),
})

/** @throws Fault snapshot/damaged, snapshot/storage */
export function verifyClient(copy: Pick<ClientCopy, 'files'>, { repository, step }: Task): Promise<void> {
  const blobs = blobsOfClient(copy)
  return inParallel(blobs.entries(), ([i, blob]) =>
    step("verifying the client's copy", i / blobs.length).then(() => repository.get(blob)),
  )
}
