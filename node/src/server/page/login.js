// Exchanges an access token for a cookie that scripts cannot read.

/**
 * Logs in, and returns the reason if that fails.
 * @param {string} token
 * @returns {Promise<string>}
 */
async function logIn(token) {
  if (!/^[!-~]+$/.test(token)) return 'This is not a token: it has spaces or characters outside ASCII.';
  try {
    const response = await fetch('/page/session', { method: 'POST', headers: { authorization: `Bearer ${token}` } });
    if (!response.ok) return `Refused: ${(await response.json()).message}.`;
  } catch {
    return `${location.host} does not answer.`;
  }
  location.replace('/');
  return '';
}

document.getElementById('login')?.addEventListener('submit', async (event) => {
  event.preventDefault();
  const [token, refusal] = [document.querySelector('input'), document.getElementById('refusal')];
  if (token && refusal) refusal.textContent = await logIn(token.value.trim());
});
