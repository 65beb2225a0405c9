/** Finds the TCP ports on which a tree of processes listens, as the kernel reports them. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { PORT_KIND_HEADER, type PortKind, parsePortKind } from '#base/io/net/ports.ts'
import { childrenOf } from './drover-process.ts'

const LISTEN = '0A'

/** Lists the ports of a process and its descendants, with the kind that each reports at `host`. */
export function listeningPorts(
  pid: number,
  host: string,
): Promise<{ port: number; kind: PortKind | undefined }[]> {
  const folders = treeOf(pid).map((one) => `/proc/${one}/fd`)
  const { stdout: descriptors } = spawnSync('ls', ['-l', ...folders], { encoding: 'utf8' })
  const ports = ['tcp', 'tcp6']
    .flatMap((table) => readFileSync(`/proc/net/${table}`, 'utf8').split('\n'))
    .map((line) => line.trim().split(/\s+/))
    .filter((fields) => fields[3] === LISTEN && descriptors.includes(`socket:[${fields[9]}]`))
    .map(([, address = '']) => Number.parseInt(address.slice(-4), 16))
  return Promise.all([...new Set(ports)].map(async (port) => ({ port, kind: await kindAt(host, port) })))
}

function treeOf(pid: number): number[] {
  return [pid, ...childrenOf(pid).flatMap((child) => treeOf(child.pid))]
}

async function kindAt(host: string, port: number): Promise<PortKind | undefined> {
  const socket = connect(port, host)
  socket.write('GET / HTTP/1.1\r\n\r\n')
  return parsePortKind(new RegExp(`${PORT_KIND_HEADER}: (\\S+)`).exec(await text(socket))?.[1])
}
