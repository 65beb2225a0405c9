/** Starts a member of the control store, either for `drover control serve` or embedded in another process. */
import { flushCompileCache } from 'node:module'
import { createRuntime, type Runtime } from '#cli/shared/runtime.ts'
import { loadSecret } from '#cli/shared/secret.ts'
import { controlLimits } from '#control/client/limits.ts'
import { urlOf } from '#lib/url-format.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import {
  createBufferSweeper,
  createHeapMemory,
  createProcessMemory,
  joinMemories,
} from '#io/node/memory/memory.ts'
import { startMemoryGuard } from '#io/memory-guard.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionValues } from '#lib/options.ts'
import { startControlMember } from '#control/server/control.ts'
import { controlMemberLimits } from '#control/server/limits.ts'
import { createControlMetrics } from '#control/server/metrics.ts'
import type { memberOptions } from '#control/server/options.ts'
import { createControlHttp } from '#control/server/api/http.ts'
import { defaultSizes } from '#control/server/settings.ts'
import type { MemberAddress } from '#control/codec/raft-messages.ts'
import { DEFAULT_ADDRESS, parseMember, controlOptionError } from './options.ts'

type Values = Parameters<typeof createRuntime>[1] &
  OptionValues<typeof memberOptions> & { readonly memoryMaxBytes?: number | undefined }

/**
 * Validates the member's options and creates its runtime. After `start`, the member runs until the runtime's
 * scope closes.
 *
 * @throws Fault options/control, options/secret
 */
export function prepareMember(values: Values): {
  runtime: Runtime
  start(): Promise<{ address: string; url: string | undefined }>
} {
  flushCompileCache() // this module was loaded lazily, after the command's own code
  const runtime = createRuntime('control', {
    ...values,
    httpConnectionsMax: controlMemberLimits.controlConnectionsMax.value,
  })
  const { controlId: id, controlDataPath: dataPath, controlHost: host, controlPort: port } = values
  const { scope, secret, log, meter } = runtime
  if (id === undefined || dataPath === undefined)
    throw controlOptionError('a control store member requires --control-id and --control-datadir')
  const initialMembers = parseInitialCluster(values.controlInitialCluster ?? [])
  const listen =
    values.controlListen ?? initialMembers.find((member) => member.id === id)?.address ?? DEFAULT_ADDRESS
  const token = readControlToken(values, secret)
  const start = async () => {
    const disk = createDisk(dataPath)
    scope.defer(lockDirectory(dataPath, { code: 'control/locked', what: 'control store' }))
    const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
    const { isShort: isShortOfMemory } = startMemoryGuard({ ...runtime, memory }, scope)
    const running = await startControlMember(
      { ...defaultSizes, ...values, id, initialMembers, listen, secret },
      { ...runtime, disk, checksum, isShortOfMemory, afterTurn: setImmediate },
    )
    scope.defer(() => running.close())
    scope.spawn('run the control store member', () => running.failed)
    const { driver, address } = running
    const { gate, handle } = createControlHttp(driver, {
      token,
      onRequestBytes: createBufferSweeper(),
      metrics: createControlMetrics(driver.member, meter),
    })
    const http =
      port === undefined
        ? undefined
        : await runtime.listen(
            {
              kind: 'control-http',
              host,
              port,
              gate,
              bodyBytesMax: controlLimits.controlRequestBytesMax.value,
            },
            handle,
          )
    const url = http && urlOf(http)
    log.info('control store member started', { id, address, url })
    if (driver.member.raft.log.lastIndex === 0)
      log.info('control store member is not part of an initial cluster; waiting for `drover control add`', {
        id,
      })
    return { address, url }
  }
  return { runtime, start }
}

function parseInitialCluster(entries: readonly string[]): MemberAddress[] {
  const initialMembers = entries.map(parseMember)
  const membersMax = controlLimits.controlMembersMax.value
  if (initialMembers.length > membersMax)
    throw controlOptionError(`--control-initial-cluster lists more than ${membersMax} members`)
  if (new Set(initialMembers.flatMap(({ id, address }) => [id, address])).size < 2 * initialMembers.length)
    throw controlOptionError('--control-initial-cluster contains a duplicate ID or address')
  return initialMembers
}

function readControlToken(
  { controlToken, controlTokenPath, controlHost, controlPort }: Values,
  secret: string | undefined,
): string | undefined {
  const token = loadSecret('control-token', controlToken, controlTokenPath)
  if (token !== undefined && token === secret)
    throw controlOptionError(
      '--control-token must differ from the cluster secret, because it is sent over plain HTTP',
    )
  if (
    token === undefined &&
    controlPort !== undefined &&
    (secret !== undefined || !isLocal(`${controlHost}:${controlPort}`))
  )
    throw controlOptionError(
      '--control-port would allow unauthenticated writes to the control store: add --control-token-file',
    )
  return token
}
