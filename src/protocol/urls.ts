/** One port has two URL schemes: quorate's clients reach it as `ws://`, and etcd's clients as `http://`. */

export function webSocketUrl(url: string): string {
  return url.replace(/^http(s?):/, "ws$1:");
}

export function httpUrl(url: string): string {
  return url.replace(/^ws(s?):/, "http$1:");
}
