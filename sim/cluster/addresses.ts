/** Network addresses of the processes in the simulated cluster. */
export const FEED = 'feed:8650'
export const GATEWAY_PORT = 8545
export const OPERATOR_PORT = 8640
/** The cluster secret. Every process needs it, because the addresses are not loopback addresses. */
export const SECRET = 'secret of the simulated cluster'

export function linkAddress(replica: string): string {
  return `${replica}:8556`
}
export function masterLinkAddress(master: string): string {
  return `${master}:8641`
}
export function controlAddress(member: string): string {
  return `${member}:8670`
}
export function operatorUrl(master: string): string {
  return `http://${master}:${OPERATOR_PORT}`
}
export function gatewayUrl(gateway: string): string {
  return `http://${gateway}:${GATEWAY_PORT}/`
}
