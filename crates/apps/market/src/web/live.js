// What pages gain with a script: dates in the reader's own time, and news while the page is open.
'use strict';

// A page must not outlast the sign-in that it was made for: not in another tab, and not in the cache
// of the Back button. The server changes this cookie at every sign-in and sign-out.
const visit = () => document.cookie.match(/market_visit=(\w*)/)?.[1];
// The history entry remembers its visit, because the browser restores what was typed into a page that
// it loads again. Replacing the state also drops the form that a page answers, so it is not resent.
const ownVisit = history.state ? history.state.visit : visit();
history.replaceState({ visit: ownVisit }, '');
const leaveIfStale = () => {
  if (visit() === ownVisit) return;
  document.body.replaceChildren();
  history.replaceState(null, '');
  location.replace(location.pathname + location.search);
};
leaveIfStale();
const tabs = new BroadcastChannel('visit');
tabs.onmessage = leaveIfStale;
tabs.postMessage('');
window.addEventListener('pageshow', leaveIfStale);
// A page also becomes hidden when the answer to its own sign-in replaces it.
document.addEventListener('visibilitychange', () => document.hidden || leaveIfStale());

// A stock that is not counted cannot be typed.
for (const box of document.querySelectorAll('[name$=-uncounted]')) {
  box.onchange = () => (box.closest('div').querySelector('[type=number]').disabled = box.checked);
  box.onchange();
}

for (const time of document.querySelectorAll('time[datetime]')) {
  const date = new Date(time.dateTime);
  if (!Number.isNaN(date.getTime())) {
    time.textContent = date.toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' });
  }
}

// Updates the checkout's shipping rates and totals in place. If that fails, the server still
// refuses an order whose total the page did not show.
let reviews = 0;
const review = async (form) => {
  const turn = ++reviews;
  const body = new URLSearchParams(new FormData(form));
  const reply = await fetch('/cart/review', { method: 'POST', body });
  const page = new DOMParser().parseFromString(await reply.text(), 'text/html');
  if (turn !== reviews) return;
  const shown = (root) => root.querySelector('.checkout [name=shown]')?.value;
  if (!reply.ok || shown(page) !== shown(document)) {
    // The cart has changed, so its lines need updating too.
    form.action = '/cart/review';
    form.submit();
    return;
  }
  const focused = document.activeElement.closest('#review input')?.name;
  document.getElementById('review').replaceChildren(...page.getElementById('review').children);
  [...document.querySelectorAll('#review :checked')].find((it) => it.name === focused)?.focus();
};
document.addEventListener('change', (event) => {
  if (event.target.hasAttribute('data-review')) review(event.target.form);
});

// A form that is in flight is not sent twice.
document.addEventListener('submit', (event) => {
  const form = event.target;
  const question = event.submitter?.dataset.confirm;
  if (question && !confirm(question)) {
    event.preventDefault();
    return;
  }
  if (event.submitter?.hasAttribute('data-review')) {
    event.preventDefault();
    review(form);
    return;
  }
  // A search or a download can be repeated.
  if (form.method !== 'post') return;
  if (form.dataset.sent) {
    event.preventDefault();
    return;
  }
  form.dataset.sent = 'yes';
  setTimeout(() => delete form.dataset.sent, 3000);
});
window.addEventListener('pageshow', (event) => {
  // Back at a cart that was ordered meanwhile: what it shows is old.
  if (event.persisted && document.querySelector('.checkout')) location.reload();
  for (const form of document.forms) delete form.dataset.sent;
});

const after = document.querySelector('script[data-after]')?.dataset.after;
if (after !== undefined) {
  const link = (news) => {
    const link = document.createElement('a');
    link.href = news.page;
    link.dir = 'auto';
    link.textContent = news.text;
    return link;
  };
  let last = after;
  const [PAUSE_MIN_MS, PAUSE_MAX_MS] = [1000, 30000];
  let pause = PAUSE_MIN_MS;
  let live;
  let retry;
  const listen = () => {
    clearTimeout(retry);
    live?.close();
    // Browsers make six connections to a server: hidden tabs would take them all.
    if (document.hidden) return;
    live = new EventSource(`/news/live?after=${last}`);
    live.onopen = () => (pause = PAUSE_MIN_MS);
    // A browser retries a lost connection, but gives up after an error status such as a proxy's 502.
    live.onerror = () => {
      if (live.readyState !== EventSource.CLOSED) return;
      retry = setTimeout(listen, pause);
      pause = Math.min(2 * pause, PAUSE_MAX_MS);
    };
    live.onmessage = (event) => {
      last = event.lastEventId;
      show(JSON.parse(event.data));
    };
  };
  const show = (news) => {
    const count = document.querySelector('[data-count=news]');
    count.textContent = Number(count.textContent) + 1;
    count.hidden = false;
    document.getElementById('told').replaceChildren(link(news));
    const list = document.getElementById('news');
    if (list) {
      const line = document.createElement('li');
      line.append(link(news));
      list.prepend(line);
    }
  };
  listen();
  document.addEventListener('visibilitychange', listen);
}
