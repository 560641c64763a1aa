package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"

	"github.com/rebasejobs/rebase"
)

// The handler sends one mail, and returns an error that depends on the mail server's reply.

// welcomer returns the handler of SendWelcome.
func welcomer(smtpAddr string, say printer) func(context.Context, *rebase.Job, Welcome) error {
	return func(ctx context.Context, job *rebase.Job, p Welcome) error {
		err := sendMail(ctx, smtpAddr, p.Email, welcomeMail(p))
		if answer, ok := errors.AsType[*textproto.Error](err); ok && answer.Code >= 500 {
			say("job %d, attempt %d: %v: no further attempt", job.ID, job.Attempts, err)
			return rebase.Permanent(err) // the job has failed
		}
		if err != nil {
			say("job %d, attempt %d: %v: will be tried again", job.ID, job.Attempts, err)
			return err // the job runs again after the backoff
		}
		say("job %d, attempt %d: mail sent to %s", job.ID, job.Attempts, p.Email)
		return nil
	}
}

// welcomeMail returns the text of the mail. Its Message-ID comes from the payload, so it is the
// same in all attempts. If the process dies after sending and before recording the result, the
// mail is sent again, and the receiver can recognise the copy.
func welcomeMail(p Welcome) []byte {
	to := mail.Address{Name: p.Name, Address: p.Email} // String encodes characters outside ASCII
	var b bytes.Buffer
	fmt.Fprintf(&b, "From: Quickstart <hello@quickstart.example>\r\nTo: %s\r\nSubject: Welcome\r\n", to.String())
	fmt.Fprintf(&b, "Message-ID: <%s@quickstart.example>\r\n", p.MailID)
	fmt.Fprintf(&b, "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n")
	fmt.Fprintf(&b, "Hello %s,\r\n\r\nyou are user number %d. Welcome!\r\n", p.Name, p.UserID)
	return b.Bytes()
}

// sendMail does the same as smtp.SendMail, but stops when the job's context ends.
func sendMail(ctx context.Context, addr, to string, text []byte) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	host, _, _ := net.SplitHostPort(addr) // no error: the dial succeeded
	c, err := smtp.NewClient(conn, host)
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	defer c.Close()
	if err := c.Mail("hello@quickstart.example"); err != nil {
		return err
	}
	if err := c.Rcpt(to); err != nil {
		return err
	}
	body, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := body.Write(text); err != nil {
		return err
	}
	if err := body.Close(); err != nil { // nil means that the server has accepted the mail
		return err
	}
	_ = c.Quit() // an error does not matter: the mail is delivered
	return nil
}
