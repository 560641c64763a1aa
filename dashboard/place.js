// Keeps the operator's place across an action. Without this script, the next page opens at its top.
{
  const last = JSON.parse(sessionStorage.getItem("rebase-place"))
  sessionStorage.removeItem("rebase-place")
  addEventListener("click", event => {
    const control = event.target.closest("[method=post] button, .did > a")
    if (control) sessionStorage.setItem("rebase-place", JSON.stringify({
      path: location.pathname, scroll: scrollY, id: control.id, top: control.getBoundingClientRect().top,
      x: event.clientX, y: event.clientY,
    }))
  })

  // A button and the one that undoes it have the same id. Findings above it may have come or gone.
  const same = last && document.getElementById(last.id)
  const refused = document.querySelector("[role=alert], #fault")
  if (last?.path === location.pathname && !refused) {
    scrollTo(0, same ? same.getBoundingClientRect().top + scrollY - last.top : last.scroll)
    same?.closest("[role=region]")?.focus({preventScroll: true})
  }

  // A row can be gone, and an action can lead to another page. The message then covers the button that would be hit.
  const message = document.querySelector(".did")
  const underPointer = button => {
    const r = button.getBoundingClientRect()
    return button !== same && r.left <= last.x && last.x <= r.right && r.top <= last.y && last.y <= r.bottom
  }
  if (last && message && [...document.querySelectorAll("button, .button")].some(underPointer)) {
    const r = message.getBoundingClientRect()
    const top = Math.max(0, Math.min(last.y - r.height / 2, innerHeight - r.height))
    message.style.translate = `0 ${top - r.top}px`
  }
}
