/** `drover gateway`: one endpoint in front of all replicas. */
import { httpOptions } from '#cli/process/http.ts'
import { createHome } from '#cli/process/life/home.ts'
import { runService } from '#cli/process/life/service.ts'
import { logOptions } from '#cli/process/logging.ts'
import { openDirectory } from '#cli/process/members.ts'
import { followDirectory, tellTrends } from '#cli/process/overlay/gateway.ts'
import { joinerFor } from '#cli/process/overlay/join.ts'
import { secretOptions } from '#cli/process/secret.ts'
import { tlsOptions } from '#cli/process/tls.ts'
import { traceOptions, tracerFor } from '#cli/process/life/traces.ts'
import { httpLimits } from '#platform/http/limits.ts'
import {
  collectLessOften,
  createHeapMemory,
  createProcessMemory,
  joinMemories,
} from '#platform/memory/memory.ts'
import { lowerPriority, POOL } from '#platform/thread/priority.ts'
import { webSocketLimits } from '#platform/web-socket/limits.ts'
import { memoryLimits, startMemoryGuard } from '#ports/memory-guard.ts'
import { openScope } from '#ports/scope.ts'
import { traceLimits } from '#ports/trace/tracer.ts'
import { type Gateway, startGateway } from '#roles/gateway/gateway.ts'
import { frontOptions } from '#roles/gateway/front/options.ts'
import { gatewayLimits } from '#roles/gateway/limits.ts'
import { gatewayOptions } from '#roles/gateway/options.ts'
import { accessLimits } from '#roles/gateway/access/limits.ts'
import { routeOptions } from '#roles/gateway/forward/options.ts'
import { routeLimits } from '#roles/gateway/route/limits.ts'
import { unlistedReplicas } from '#roles/member/facts/services.ts'
import { overlayLimits } from '#roles/member/limits.ts'
import { overlayOptions } from '#roles/member/options.ts'
import { rpcLimits } from '#rpc/limits.ts'
import { edgeOptions } from './edge/options.ts'
import { outsideFor } from './edge/outside.ts'
import { openPorts } from './edge/ports.ts'
import { defineCommand } from './command.ts'
import { sharingFor } from './control/front.ts'

/** Compressing long answers must not take a core from light reads. */
const COMPRESSION_NICE = 10

export const gatewayCommand = defineCommand({
  name: 'gateway',
  summary: 'one endpoint before all replicas, whose head never goes backwards',
  text: `
Asks the replicas that hold the served head, and passes to masters the calls that only an execution client can answer.
  drover gateway --replicas 127.0.0.1:8556,127.0.0.1:8566 --masters 127.0.0.1:8641 --port 8545
In an overlay it finds them by itself.
  drover gateway --join 127.0.0.1:8600
Gateways with one control store show one head (docs/gateways.md).
  drover gateway --join 127.0.0.1:8600 --control 127.0.0.1:8670`,
  options: {
    ...{ ...gatewayOptions, ...routeOptions, ...edgeOptions },
    ...{ ...traceOptions, ...secretOptions, ...tlsOptions, ...httpOptions, ...logOptions },
    ...overlayOptions,
    ...frontOptions,
  },
  limits: {
    ...{ ...httpLimits, ...webSocketLimits, ...rpcLimits, ...gatewayLimits, ...memoryLimits, ...traceLimits },
    ...{ ...overlayLimits, ...routeLimits, ...accessLimits },
  },
  async run({ values }) {
    const home = createHome(values.id, values)
    const { log, clock, meter, scope } = home
    const join = joinerFor(values, home)
    const outside = outsideFor(values, scope)
    let started: Gateway | undefined
    let readAgain: (() => void) | undefined
    const onHangup = values.membersPath === undefined ? undefined : () => readAgain?.()
    const start = async (): Promise<Readonly<Record<string, unknown>>> => {
      const member = await join?.({ name: values.id, role: 'gateway' }, () => {
        const status = started?.status()
        return { head: status?.head?.number, load: status?.requestsPerSecond }
      })
      const found = member && followDirectory(member, () => started?.status())
      const opened = openDirectory(values, { clock, log, found }, scope)
      readAgain = opened.readAgain
      const memory = joinMemories(
        createHeapMemory(),
        createProcessMemory({ maxBytes: values.memoryMaxBytes }),
      )
      collectLessOften(memory)
      await lowerPriority(POOL, COMPRESSION_NICE)
      const sharing = await sharingFor(values, home)
      // The gateway closes after the listener, so that it can finish the requests in flight.
      const own = openScope('gateway')
      scope.spawn('stand between users and replicas', () => own.failed)
      scope.defer(() => own.close())
      const gateway = startGateway(
        { ...values, secret: home.secret },
        {
          sharing,
          transport: home.transport,
          directory: opened.directory,
          unlisted: member && (() => unlistedReplicas(member.knowledge)),
          clock,
          outside,
          random: home.random,
          log,
          meter,
          memory: startMemoryGuard({ memory, clock, log, meter }, scope),
          tracer: tracerFor(values, 'drover-gateway', home),
        },
        own,
      )
      started = gateway
      if (member !== undefined) tellTrends(member, gateway, home)
      const urls = await openPorts(values, gateway, home)
      log.info('answering', urls)
      return urls
    }
    await runService(home, start, { onHangup })
  },
})
