/** Makes simulated hosts look like the machines of the production guide, so that its commands run on them unchanged. */
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { commandLine } from '#test/support/drover-process.ts'
import type { Host } from './host.ts'

/**
 * Gives each machine its own /etc and /var/lib, a shared /mnt/snapshots, and the programs `drover` and `scp`. Returns the
 * environment of their commands.
 *
 * @param sockets the IPC socket of the node on each of the first machines
 */
export async function prepareMachines(
  machines: readonly Host[],
  sockets: readonly string[],
): Promise<Record<string, string>> {
  const { dir } = machines[0] as Host
  const bin = join(dir, 'bin')
  const mnt = join(dir, 'mnt')
  for (const path of [bin, join(mnt, 'snapshots')]) mkdirSync(path, { recursive: true })
  const install = (name: string, script: string): void =>
    writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  install(
    'drover',
    `exec ${[process.execPath, ...commandLine([])].map((word) => `'${word}'`).join(' ')} "$@"`,
  )
  install('scp', `exec cp "$1" "$2" "${join(dir, '..')}/\${3%%:*}\${3#*:}"`)
  for (const [i, host] of machines.entries()) {
    for (const path of ['etc', 'lib/geth']) mkdirSync(join(host.dir, path), { recursive: true })
    const socket = sockets[i]
    if (socket !== undefined) symlinkSync(socket, join(host.dir, 'lib/geth/geth.ipc'))
    copyFileSync(join(host.dir, 'hosts'), join(host.dir, 'etc/hosts'))
    writeFileSync(join(host.dir, 'etc/nsswitch.conf'), 'hosts: files\n')
    await host.shell(`mount --bind ${mnt} /mnt; mount --bind lib /var/lib; mount --bind etc /etc`)
  }
  // The machine that runs the test may have less free space than a replica leaves by default.
  return { PATH: `${bin}:${process.env['PATH']}`, DROVER_MIN_FREE_DISK: '0' }
}
